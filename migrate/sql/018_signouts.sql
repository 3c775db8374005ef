-- Signing out of the console invalidates every copy of the session cookie, on every API process.

---- step: create console_signouts ----
-- session is the random ID in the cookie. Each sign-out deletes the rows of sessions that have expired.
create table if not exists {{.Schema}}.console_signouts (
    session    uuid        primary key,
    expires_at timestamptz not null
);

---- step: grant console_signouts ----
-- Roles that may serve the console get access, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.console_seals'::regclass and a.privilege_type = 'INSERT' and a.grantee not in (0, c.relowner) loop
        execute format('grant select, insert, delete on %s to %s', '{{.Schema}}.console_signouts'::regclass, g.grantee);
    end loop;
end $$;

---- create above / drop below ----

drop table {{.Schema}}.console_signouts;
