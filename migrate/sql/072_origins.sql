-- Workers notice that they run on a copy of a database.
---- step: create database_origins ----
-- The OIDs of the database and of notifications where workers last ran. A row with other OIDs has come with a copy.
-- The table starts empty, so that a template in which no worker has run is no original.
-- Its name puts it before the tables of jobs in a dump, so that its row is restored first.
-- copied_at is when a worker found the copy. decision says what becomes of older work, which waits while it is null.
-- sweep_after is the last job that has got the decision. It is null once all have.
create table if not exists {{.Schema}}.database_origins (
    database_oid bigint not null,
    table_oid    bigint not null,
    copied_at    timestamptz,
    sweep_after  uuid,
    decision     text,
    primary key (database_oid, table_oid),
    constraint database_origins_decision check (decision in ('release', 'cancel'))
);
---- step: grant database_origins ----
-- The roles that claim jobs get the privileges that they have on the queue. A role that only schedules or reports gets none.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.notification_queue'::regclass and a.grantee not in (0, c.relowner)
                and has_table_privilege(a.grantee, '{{.Schema}}.claim_marks', 'INSERT') loop
        execute format('grant %s on {{.Schema}}.database_origins to %s', g.privilege_type, g.grantee);
    end loop;
end $$;
---- create above / drop below ----
drop table {{.Schema}}.database_origins;
