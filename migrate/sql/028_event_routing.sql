-- The details by which events can be routed.

---- step: add event details ----
-- A job's event stores its reason, which a redrive deletes. The other details are read from the job, and copied here
-- only if retention deletes the job first. The first claim sets detailed, which fixes the format of the body.
alter table {{.Schema}}.outbox_events
    add column if not exists detailed boolean,
    add column if not exists reason text,
    add column if not exists tenant text collate "C",
    add column if not exists channel text collate "C",
    add column if not exists idempotency_key text collate "C",
    add column if not exists group_name text collate "C",
    add column if not exists category text collate "C",
    add column if not exists recipient_key text collate "C";

---- step: build outbox_events_recipient ----
-- Erasure finds the copies of idempotency keys, which may contain an address.
create index concurrently if not exists outbox_events_recipient on {{.Schema}}.outbox_events (recipient_key)
    where recipient_key is not null;

---- create above / drop below ----

drop index {{.Schema}}.outbox_events_recipient;
alter table {{.Schema}}.outbox_events
    drop column detailed, drop column reason, drop column tenant, drop column channel, drop column idempotency_key,
    drop column group_name, drop column category, drop column recipient_key;
