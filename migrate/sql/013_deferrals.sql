-- HIGH jobs displace other bookings of a rate limit, and events wait for their endpoint without being claimed repeatedly.

---- step: add urgent ----
-- True if a HIGH job booked the slot.
alter table {{.Schema}}.rate_limit_reservations add column if not exists urgent boolean not null default false;

---- step: add deferred_for ----
-- The endpoint that a pending event waits for. Relays make the event due when the endpoint has room.
alter table {{.Schema}}.outbox_events add column if not exists deferred_for text collate "C";

---- step: build rate_limit_reservations_urgent ----
create index concurrently if not exists rate_limit_reservations_urgent on {{.Schema}}.rate_limit_reservations (limit_key, reserved_at)
    where urgent;

---- step: build outbox_events_deferred ----
-- Relays of earlier releases do not clear deferred_for, so the predicate also checks that the event is pending and unclaimed.
create index concurrently if not exists outbox_events_deferred on {{.Schema}}.outbox_events (deferred_for, failure_count, created_at desc)
    where deferred_for is not null and num_nonnulls(claim_token, published_at, parked_at) = 0;

---- create above / drop below ----

alter table {{.Schema}}.outbox_events drop column deferred_for;
alter table {{.Schema}}.rate_limit_reservations drop column urgent;
