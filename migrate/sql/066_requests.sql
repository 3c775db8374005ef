-- What the requests of package forward need at their source and in the database that receives them.

---- step: reject claims of requests by earlier releases ----
-- Their relays would publish a request as an ordinary event, and it would never be scheduled. They choose a body format for every
-- event that they claim, and a request has none.
alter table {{.Schema}}.outbox_events
    drop constraint if exists request_needs_newer_relay,
    add constraint request_needs_newer_relay
        check (claim_token is null or detailed is null or channel is null or not starts_with(topic collate "C", 'notifyq.forward.')) not valid;

---- step: add transit_us to notifications ----
-- How long a forwarded job was due before it arrived. That time counts towards its policy's expiry and its digest's window.
alter table {{.Schema}}.notifications add column if not exists transit_us bigint;

---- step: add repeated_at to notification_outcomes ----
-- When a source last wrote the key of the finished job again. Retention counts from then.
alter table {{.Schema}}.notification_outcomes add column if not exists repeated_at timestamptz;

---- create above / drop below ----

alter table {{.Schema}}.notification_outcomes drop column repeated_at;
alter table {{.Schema}}.notifications drop column transit_us;
alter table {{.Schema}}.outbox_events drop constraint request_needs_newer_relay;
