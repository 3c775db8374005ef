-- Workers notice a copy that has the OIDs of its original.

---- step: create database_marks ----
-- xid is the transaction that wrote the row. A dump or a logical replica gives the row another xmin. If xid is null, only OIDs count.
-- salt changes the keys of tokens and portal links in a copy that was found this way.
-- The key is nullable, so that pg_repack and similar tools skip the table. They would change xmin too.
-- Its name puts it before the tables of jobs in a dump.
create table if not exists {{.Schema}}.database_marks (
    xid          bigint,
    database_oid bigint not null,
    table_oid    bigint not null,
    salt         uuid,
    constraint database_marks_xid unique (xid)
);

---- step: set the replica identity of database_marks ----
alter table {{.Schema}}.database_marks replica identity full;

---- step: grant database_marks ----
-- Roles get the privileges that they have on database_origins. A role that reads users can sign tokens, and so needs the salt.
do $$
declare g record;
begin
    for g in select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
               from pg_class c, aclexplode(c.relacl) a
              where a.grantee <> c.relowner
                and (c.oid = '{{.Schema}}.database_origins'::regclass or c.oid = '{{.Schema}}.users'::regclass and a.privilege_type = 'SELECT') loop
        execute format('grant %s on {{.Schema}}.database_marks to %s', g.privilege_type, g.grantee);
    end loop;
end $$;
