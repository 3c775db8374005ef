-- Endpoints that answer 429, and the event and the reminder about tenants' disabled endpoints.
--
-- Each table has its own step, so no step waits for a lock while it holds another.

---- step: add throttle_count to outbox_events ----
-- The responses of 429 that have used no attempt. It is null if there were none.
alter table {{.Schema}}.outbox_events add column if not exists throttle_count smallint;

---- step: add throttle_count to webhook_deliveries ----
alter table {{.Schema}}.webhook_deliveries add column if not exists throttle_count smallint;

---- step: add the pacing lease to webhook_endpoints ----
-- The relay that may send to an endpoint which answers 429, and until when.
alter table {{.Schema}}.webhook_endpoints add column if not exists paced_by uuid, add column if not exists paced_until timestamptz;

---- step: add the pacing lease to tenant_endpoints ----
alter table {{.Schema}}.tenant_endpoints add column if not exists paced_by uuid, add column if not exists paced_until timestamptz;

---- step: add announced_until to tenant_endpoints ----
-- An endpoint that a relay disabled after this time still needs its event. The default rewrites no row.
alter table {{.Schema}}.tenant_endpoints add column if not exists announced_until timestamptz not null default statement_timestamp();

---- step: index the endpoints that relays have disabled ----
create index concurrently if not exists tenant_endpoints_given_up on {{.Schema}}.tenant_endpoints (disabled_at) where reason <> 'manual';

---- create above / drop below ----

drop index {{.Schema}}.tenant_endpoints_given_up;
alter table {{.Schema}}.tenant_endpoints drop column announced_until, drop column paced_by, drop column paced_until;
alter table {{.Schema}}.webhook_endpoints drop column paced_by, drop column paced_until;
alter table {{.Schema}}.webhook_deliveries drop column throttle_count;
alter table {{.Schema}}.outbox_events drop column throttle_count;
