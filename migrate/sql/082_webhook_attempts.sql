-- The attempts of each webhook delivery, and test events that pass their endpoint's backlog.

---- step: add attempts to webhook_deliveries ----
-- The last ten attempts. internal/store/webhook_attempts.go describes an element.
alter table {{.Schema}}.webhook_deliveries add column if not exists attempts text[];

---- step: index pending test events ----
create index concurrently if not exists webhook_deliveries_tests on {{.Schema}}.webhook_deliveries (endpoint_id)
    where topic = 'webhook.test' and num_nonnulls(published_at, parked_at) = 0;

---- create above / drop below ----

drop index {{.Schema}}.webhook_deliveries_tests;
alter table {{.Schema}}.webhook_deliveries drop column attempts;
