-- Tenants' usage, and the state of their rate limits and quotas. Days are in UTC.

---- step: create usage tables ----
-- Usage is the sum of both tables. The statement that records sent jobs appends to the log, so that workers share no
-- row, and maintenance moves the log into the daily totals.
create table if not exists {{.Schema}}.tenant_usage (
    sent    bigint not null,
    day     date not null,
    tenant  text collate "C" not null,
    channel text collate "C" not null,
    primary key (tenant, day, channel)
) with (fillfactor = 80);
-- The predicate keeps the planner from using this index for one tenant's usage.
create index if not exists tenant_usage_day on {{.Schema}}.tenant_usage (day, tenant, channel) where isfinite(day);
create table if not exists {{.Schema}}.tenant_usage_log (
    id      uuid not null default gen_random_uuid(),
    sent    integer not null,
    day     date not null,
    tenant  text collate "C" not null,
    channel text collate "C" not null,
    primary key (tenant, id)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, vacuum_truncate = off);
-- A job's share of a quota, from just before its provider call until the outcome is known. The random token in the key lets
-- new index entries replace dead ones, so a scan of the tenant's entries stays short between vacuums.
create table if not exists {{.Schema}}.quota_reservations (
    job_id        uuid not null,
    claim_token   uuid not null,
    day           date not null,
    redrive_count integer not null,
    attempt       smallint not null,
    tenant        text collate "C" not null,
    channel       text collate "C" not null,
    primary key (tenant, channel, claim_token, job_id)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, vacuum_truncate = off);
-- The token bucket of each tenant's send rate.
create table if not exists {{.Schema}}.tenant_rates (
    rate         double precision not null,
    tokens       double precision not null,
    filled_at    timestamptz not null,
    retry_at     timestamptz,
    urgent_until timestamptz,
    tenant       text collate "C" primary key
) with (fillfactor = 50);

---- step: grant usage tables ----
-- Privileges follow those on rate_limit_reservations, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.rate_limit_reservations'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.tenant_usage, {{.Schema}}.tenant_usage_log to %s', g.privilege_type, g.grantee);
        execute format('grant %s on {{.Schema}}.quota_reservations, {{.Schema}}.tenant_rates to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- create above / drop below ----

drop table {{.Schema}}.tenant_rates, {{.Schema}}.quota_reservations, {{.Schema}}.tenant_usage_log, {{.Schema}}.tenant_usage;
