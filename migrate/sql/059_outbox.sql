-- Events get headers and an order, and relays can claim them by topic.

---- step: add the headers and order of events ----
-- An ordered event has order_key, a hash of its tenant and key, and seq, its position among the events with that hash. Its
-- next_attempt_at is infinity until it is the first of them that is unpublished.
alter table {{.Schema}}.outbox_events add column if not exists headers jsonb, add column if not exists order_key uuid, add column if not exists seq bigint;

---- step: create outbox_signals ----
-- A row tells the relays that a key may have a new first event. Writers only append, so they never wait for each other.
create table if not exists {{.Schema}}.outbox_signals (
    created_at timestamptz not null,
    event_id   uuid        not null,
    order_key  uuid        not null,
    primary key (created_at, event_id)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);

---- step: grant outbox_signals ----
-- The roles that write events get the privileges that they have on events. A role for reports gets none.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.outbox_events'::regclass and a.grantee not in (0, c.relowner)
                and has_table_privilege(a.grantee, c.oid, 'INSERT') loop
        execute format('grant %s on {{.Schema}}.outbox_signals to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- step: build outbox_events_order ----
create index concurrently if not exists outbox_events_order on {{.Schema}}.outbox_events (order_key, seq, id)
    where order_key is not null and published_at is null;

---- step: build outbox_events_topic ----
-- A control character precedes the topic of an event that notifyq wrote, because applications may use the same names. Such an event
-- has a channel, unless it is a restore event. The outcomes of jobs store no topic, and stay outside this index.
create index concurrently if not exists outbox_events_topic on {{.Schema}}.outbox_events (
    (case when channel is not null or (tenant is null and key = id::text and topic in ('suppression.changed', 'preference.changed',
        'timing.changed', 'notice.withdrawn', 'contact.changed', 'recipient.erased', 'tenant.purged'))
     then chr(1) || topic else topic end) collate "C", next_attempt_at, id)
    where topic is not null and num_nonnulls(published_at, parked_at) = 0 and isfinite(next_attempt_at);

---- step: build outbox_events_due with the status ----
-- With the status in the index, a relay finds the outcomes of jobs without reading the rows of other events.
create index concurrently if not exists outbox_events_due_replacement on {{.Schema}}.outbox_events (next_attempt_at, id, status)
    where published_at is null and parked_at is null;

---- step: replace outbox_events_due ----
drop index if exists {{.Schema}}.outbox_events_due;
alter index {{.Schema}}.outbox_events_due_replacement rename to outbox_events_due;

---- create above / drop below ----

update {{.Schema}}.outbox_events set next_attempt_at = created_at where order_key is not null and next_attempt_at = 'infinity';
drop index {{.Schema}}.outbox_events_due, {{.Schema}}.outbox_events_topic;
create index outbox_events_due on {{.Schema}}.outbox_events (next_attempt_at, id) where published_at is null and parked_at is null;
drop table {{.Schema}}.outbox_signals;
alter table {{.Schema}}.outbox_events drop column headers, drop column order_key, drop column seq;
