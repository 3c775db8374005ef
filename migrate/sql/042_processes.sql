-- Processes register fingerprints of their settings, so that the health report can compare them.

---- step: add workers.settings ----
-- It is null for workers of earlier releases.
alter table {{.Schema}}.workers add column if not exists settings jsonb;

---- step: create processes ----
-- APIs and standalone relays. They are not in workers, where earlier releases would count them as workers.
create table if not exists {{.Schema}}.processes (
    id         uuid        primary key,
    started_at timestamptz not null default statement_timestamp(),
    seen_at    timestamptz not null default statement_timestamp(),
    role       text        not null,
    name       text        collate "C" not null,
    settings   jsonb       not null
);

---- step: grant processes ----
-- Roles that may use the workers table get the same privileges, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.workers'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on %s to %s', g.privilege_type, '{{.Schema}}.processes'::regclass, g.grantee);
    end loop;
end $$;

---- step: build webhook_deliveries_unreadable ----
-- The text is store.SecretUnreadable. The index is empty while the encryption keys are right.
create index concurrently if not exists webhook_deliveries_unreadable on {{.Schema}}.webhook_deliveries (endpoint_id, created_at)
    where last_error = 'not_sent: no encryption key of the worker decrypts the signing secret' and num_nonnulls(published_at, parked_at) = 0;

---- create above / drop below ----

drop index {{.Schema}}.webhook_deliveries_unreadable;
drop table {{.Schema}}.processes;
alter table {{.Schema}}.workers drop column settings;
