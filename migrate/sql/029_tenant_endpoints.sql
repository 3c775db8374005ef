-- Webhook endpoints that tenants own, and their deliveries. Relays of earlier releases read neither table.

---- step: create tenant_endpoints ----
-- The health columns match those of webhook_endpoints. target changes with the URL, which resets the failure history.
-- Both secrets are encrypted.
create table if not exists {{.Schema}}.tenant_endpoints (
    created_at      timestamptz not null default statement_timestamp(),
    failures        bigint not null default 0,
    failing_since   timestamptz,
    disabled_at     timestamptz,
    enabled_at      timestamptz,
    previous_until  timestamptz,
    id              text collate "C" primary key,
    tenant          text collate "C" not null,
    name            text collate "C" not null,
    target          text not null,
    url             text not null,
    topics          text[] not null,
    secret          bytea not null,
    previous_secret bytea,
    reason          text,
    constraint tenant_endpoints_name unique (tenant, name),
    constraint tenant_endpoints_failing check ((failures > 0) = (failing_since is not null)),
    constraint tenant_endpoints_disabled check ((disabled_at is null) = (reason is null))
);

---- step: create webhook_deliveries ----
-- One row for each event and endpoint. The claim columns match those of outbox_events. A job's outcome has a status
-- instead of a body.
create table if not exists {{.Schema}}.webhook_deliveries (
    id              uuid primary key,
    event_id        uuid not null,
    created_at      timestamptz not null,
    next_attempt_at timestamptz not null,
    published_at    timestamptz,
    parked_at       timestamptz,
    job_id          uuid,
    claim_token     uuid,
    failure_count   integer not null default 0,
    status          smallint,
    attempt_count   smallint,
    endpoint_id     text collate "C" not null,
    topic           text not null,
    key             text,
    channel         text,
    idempotency_key text,
    group_name      text,
    category        text,
    reason          text,
    recipient_key   text collate "C",
    locked_by       text,
    endpoint        text collate "C",
    deferred_for    text collate "C",
    parked_reason   text,
    last_error      text,
    body            bytea,
    constraint webhook_deliveries_kind check ((status is null) = (body is not null) and status between 2 and 4),
    constraint webhook_deliveries_state check (num_nonnulls(claim_token, published_at, parked_at) <= 1),
    constraint webhook_deliveries_parked check ((parked_at is null) = (parked_reason is null))
) with (
    fillfactor = 90,
    autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0
);
create index if not exists webhook_deliveries_due on {{.Schema}}.webhook_deliveries (next_attempt_at, id)
    where published_at is null and parked_at is null;
create index if not exists webhook_deliveries_deferred on {{.Schema}}.webhook_deliveries (deferred_for, failure_count, created_at desc)
    where deferred_for is not null and num_nonnulls(claim_token, published_at, parked_at) = 0;
-- The expression is the state: 0 pending, 1 published, 2 parked.
create index if not exists webhook_deliveries_log on {{.Schema}}.webhook_deliveries
    (endpoint_id, (num_nonnulls(published_at, parked_at, parked_at)), created_at, event_id);
create index if not exists webhook_deliveries_ended on {{.Schema}}.webhook_deliveries ((coalesce(published_at, parked_at)))
    where coalesce(published_at, parked_at) is not null;
create index if not exists webhook_deliveries_recipient on {{.Schema}}.webhook_deliveries (recipient_key) where recipient_key is not null;

---- step: grant webhook tables ----
-- Privileges follow those on outbox_events, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.outbox_events'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.tenant_endpoints, {{.Schema}}.webhook_deliveries to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- step: add operations.tenant_endpoint ----
alter table {{.Schema}}.operations add column if not exists tenant_endpoint text;

---- create above / drop below ----

alter table {{.Schema}}.operations drop column tenant_endpoint;
drop table {{.Schema}}.webhook_deliveries, {{.Schema}}.tenant_endpoints;
