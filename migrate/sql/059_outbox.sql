-- Events get headers and an order, and relays can claim them by topic. Operators can discard them.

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

---- step: build outbox_events_blocking ----
-- The ordered events that hold back their keys.
create index concurrently if not exists outbox_events_blocking on {{.Schema}}.outbox_events (id)
    where order_key is not null and published_at is null and (parked_at is not null or failure_count > 0);

---- step: build outbox_events_topic ----
-- A control character precedes the topic of an event that notifyq wrote, because applications may use the same names. Such an event
-- has a channel, unless it is a restore event. The outcomes of jobs store no topic, and stay outside this index.
create index concurrently if not exists outbox_events_topic on {{.Schema}}.outbox_events (
    (case when channel is not null or (tenant is null and key = id::text and topic in ('suppression.changed', 'preference.changed',
        'timing.changed', 'notice.withdrawn', 'contact.changed', 'recipient.erased', 'tenant.purged'))
     then chr(1) || topic else topic end) collate "C", next_attempt_at, id)
    where topic is not null and num_nonnulls(published_at, parked_at) = 0 and isfinite(next_attempt_at);

---- step: build outbox_events_pending ----
-- It replaces outbox_events_due. With the status in the index, a relay finds the outcomes of jobs without reading other events.
create index concurrently if not exists outbox_events_pending on {{.Schema}}.outbox_events (next_attempt_at, id, status)
    where published_at is null and parked_at is null;

---- step: drop outbox_events_due ----
drop index if exists {{.Schema}}.outbox_events_due;

---- step: stop deduplicating outbox_events_touched ----
-- Every claim adds entries with the same created_at. Deduplication packs over a thousand into a page, and each attempt to clean up
-- that page sorts them all, which took a fifth of a claim's time.
alter index {{.Schema}}.outbox_events_touched set (deduplicate_items = off);

---- step: let a discard name an event ----
alter table {{.Schema}}.operations
    drop constraint if exists operations_subject,
    add constraint operations_subject check (
        (what in ('cancel', 'redrive', 'reveal', 'send_now')) = (job_id is not null)
        and (what in ('pause', 'resume', 'set_budget', 'delete_budget')) = (channel is not null)
        and (what in ('redrive_event', 'discard_event')) = (event_id is not null)
        and case what when 'enable_endpoint' then endpoint is not null when 'redrive_events' then true else endpoint is null end) not valid;

---- step: validate operations ----
alter table {{.Schema}}.operations validate constraint operations_subject;

---- step: create check_invariants() ----
-- Returns a row for each violation of a rule that spans tables. It is one statement, so it reads one snapshot. A job that
-- a report has settled keeps the row of its last attempt, and any earlier event. On Citus, migrate converts it to PL/pgSQL.
create or replace function {{.Schema}}.check_invariants() returns table (invariant text, job_id uuid, detail text)
    language sql stable
begin atomic
    select 'a job has exactly one of a queue row and an outcome', n.id,
           case when q.id is null then 'it has neither' else 'it has both' end
      from {{.Schema}}.notifications n
      left join {{.Schema}}.notification_queue q on q.id = n.id
      left join {{.Schema}}.notification_outcomes o on o.id = n.id
     where (q.id is null) = (o.id is null)
    union all
    select 'a queue row belongs to a notification and agrees with it', q.id,
           case when n.id is null then 'no notification' else 'tenant, channel, priority, expiry or policy differs' end
      from {{.Schema}}.notification_queue q
      left join {{.Schema}}.notifications n on n.id = q.id
     where n.id is null
        or (n.tenant, n.channel, n.priority, n.on_ambiguous) is distinct from (q.tenant, q.channel, q.priority, q.on_ambiguous)
        or n.expires_at is distinct from q.expires_at
    union all
    select 'an outcome belongs to a notification and agrees with it', o.id,
           case when n.id is null then 'no notification' else 'tenant differs' end
      from {{.Schema}}.notification_outcomes o
      left join {{.Schema}}.notifications n on n.id = o.id
     where n.id is null or n.tenant <> o.tenant
    union all
    select 'the budget is the one asked for, plus one if reconciliation was granted', n.id, 'max_attempts is ' || s.max_attempts
      from {{.Schema}}.notifications n
      join (select q.id, q.max_attempts, q.reconciliation_granted from {{.Schema}}.notification_queue q
            union all
            select o.id, o.max_attempts, o.reconciliation_granted from {{.Schema}}.notification_outcomes o) s on s.id = n.id
     where s.max_attempts <> n.max_attempts + s.reconciliation_granted::integer
    union all
    select 'an erased job is finished', n.id, 'it is in the queue'
      from {{.Schema}}.notifications n
      join {{.Schema}}.notification_queue q on q.id = n.id
     where n.erased_at is not null
    union all
    select 'an attempt belongs to a job and was counted', a.id, 'generation ' || a.redrive_count || ', number ' || a.number
      from {{.Schema}}.notification_attempts a
      left join (select q.id, q.redrive_count, q.attempt_count from {{.Schema}}.notification_queue q
                 union all
                 select o.id, o.redrive_count, o.attempt_count from {{.Schema}}.notification_outcomes o) s on s.id = a.id
     where s.id is null or a.redrive_count > s.redrive_count
        or (a.redrive_count = s.redrive_count and a.number > s.attempt_count)
    union all
    select 'failed attempts are recorded without gaps', s.id, s.recorded || ' of ' || s.expected
      from (select t.id, t.expected,
                   (select count(*) from {{.Schema}}.notification_attempts a
                     where a.id = t.id and a.redrive_count = t.redrive_count) as recorded
              from (select q.id, q.redrive_count, q.attempt_count - q.status as expected
                      from {{.Schema}}.notification_queue q where q.attempt_count > q.status
                    union all
                    select o.id, o.redrive_count, o.attempt_count - (o.status = 2 and o.reason is distinct from 'reported')::integer
                      from {{.Schema}}.notification_outcomes o
                     where o.attempt_count > case o.status when 2 then 1 else 0 end) t) s
     where s.recorded <> s.expected
    union all
    select 'an event tells what happened to its job', e.job_id, 'event ' || e.id
      from {{.Schema}}.outbox_events e
      left join {{.Schema}}.notification_queue q on q.id = e.job_id
      left join {{.Schema}}.notification_outcomes o on o.id = e.job_id
     where e.job_id is not null
       and (e.id <> {{.Schema}}.event_id(e.job_id, e.status, e.redrive_count)
         or e.redrive_count >= q.redrive_count
         or e.redrive_count > o.redrive_count
         or (e.redrive_count = o.redrive_count and (e.status, e.attempt_count) <> (o.status, o.attempt_count)
             and (o.status <> 2 or o.reason is distinct from 'reported')))
    union all
    select 'only an event with a topic has headers or an order, which is that of its tenant and key', e.job_id, 'event ' || e.id
      from {{.Schema}}.outbox_events e
     where num_nonnulls(e.headers, e.order_key, e.seq) > 0
       and (e.topic is null or (e.order_key is null) <> (e.seq is null)
         or e.order_key <> encode(substr(sha256(convert_to(coalesce(e.tenant, ''), 'UTF8') || decode('00', 'hex')
                                                || convert_to(e.key, 'UTF8')), 1, 16), 'hex')::uuid)
    union all
    select 'an ordered event is not tried while it waits', e.job_id, 'event ' || e.id
      from {{.Schema}}.outbox_events e
     where e.order_key is not null and e.next_attempt_at = 'infinity'
       and (e.failure_count > 0 or e.claim_token is not null or e.parked_at is not null)
    union all
    select 'a slot is booked for a live job', r.job_id, 'the job is not in the queue'
      from {{.Schema}}.rate_limit_reservations r
      left join {{.Schema}}.notification_queue q on q.id = r.job_id
     where r.booked and r.reserved_at > statement_timestamp() and q.id is null;
end;

---- create above / drop below ----

create or replace function {{.Schema}}.check_invariants() returns table (invariant text, job_id uuid, detail text)
    language sql stable
begin atomic
    select 'a job has exactly one of a queue row and an outcome', n.id,
           case when q.id is null then 'it has neither' else 'it has both' end
      from {{.Schema}}.notifications n
      left join {{.Schema}}.notification_queue q on q.id = n.id
      left join {{.Schema}}.notification_outcomes o on o.id = n.id
     where (q.id is null) = (o.id is null)
    union all
    select 'a queue row belongs to a notification and agrees with it', q.id,
           case when n.id is null then 'no notification' else 'tenant, channel, priority, expiry or policy differs' end
      from {{.Schema}}.notification_queue q
      left join {{.Schema}}.notifications n on n.id = q.id
     where n.id is null
        or (n.tenant, n.channel, n.priority, n.on_ambiguous) is distinct from (q.tenant, q.channel, q.priority, q.on_ambiguous)
        or n.expires_at is distinct from q.expires_at
    union all
    select 'an outcome belongs to a notification and agrees with it', o.id,
           case when n.id is null then 'no notification' else 'tenant differs' end
      from {{.Schema}}.notification_outcomes o
      left join {{.Schema}}.notifications n on n.id = o.id
     where n.id is null or n.tenant <> o.tenant
    union all
    select 'the budget is the one asked for, plus one if reconciliation was granted', n.id, 'max_attempts is ' || s.max_attempts
      from {{.Schema}}.notifications n
      join (select q.id, q.max_attempts, q.reconciliation_granted from {{.Schema}}.notification_queue q
            union all
            select o.id, o.max_attempts, o.reconciliation_granted from {{.Schema}}.notification_outcomes o) s on s.id = n.id
     where s.max_attempts <> n.max_attempts + s.reconciliation_granted::integer
    union all
    select 'an erased job is finished', n.id, 'it is in the queue'
      from {{.Schema}}.notifications n
      join {{.Schema}}.notification_queue q on q.id = n.id
     where n.erased_at is not null
    union all
    select 'an attempt belongs to a job and was counted', a.id, 'generation ' || a.redrive_count || ', number ' || a.number
      from {{.Schema}}.notification_attempts a
      left join (select q.id, q.redrive_count, q.attempt_count from {{.Schema}}.notification_queue q
                 union all
                 select o.id, o.redrive_count, o.attempt_count from {{.Schema}}.notification_outcomes o) s on s.id = a.id
     where s.id is null or a.redrive_count > s.redrive_count
        or (a.redrive_count = s.redrive_count and a.number > s.attempt_count)
    union all
    select 'failed attempts are recorded without gaps', s.id, s.recorded || ' of ' || s.expected
      from (select t.id, t.expected,
                   (select count(*) from {{.Schema}}.notification_attempts a
                     where a.id = t.id and a.redrive_count = t.redrive_count) as recorded
              from (select q.id, q.redrive_count, q.attempt_count - q.status as expected
                      from {{.Schema}}.notification_queue q where q.attempt_count > q.status
                    union all
                    select o.id, o.redrive_count, o.attempt_count - (o.status = 2 and o.reason is distinct from 'reported')::integer
                      from {{.Schema}}.notification_outcomes o
                     where o.attempt_count > case o.status when 2 then 1 else 0 end) t) s
     where s.recorded <> s.expected
    union all
    select 'an event tells what happened to its job', e.job_id, 'event ' || e.id
      from {{.Schema}}.outbox_events e
      left join {{.Schema}}.notification_queue q on q.id = e.job_id
      left join {{.Schema}}.notification_outcomes o on o.id = e.job_id
     where e.job_id is not null
       and (e.id <> {{.Schema}}.event_id(e.job_id, e.status, e.redrive_count)
         or e.redrive_count >= q.redrive_count
         or e.redrive_count > o.redrive_count
         or (e.redrive_count = o.redrive_count and (e.status, e.attempt_count) <> (o.status, o.attempt_count)
             and (o.status <> 2 or o.reason is distinct from 'reported')))
    union all
    select 'a slot is booked for a live job', r.job_id, 'the job is not in the queue'
      from {{.Schema}}.rate_limit_reservations r
      left join {{.Schema}}.notification_queue q on q.id = r.job_id
     where r.booked and r.reserved_at > statement_timestamp() and q.id is null;
end;

delete from {{.Schema}}.operations where what = 'discard_event';
alter table {{.Schema}}.operations
    drop constraint if exists operations_subject,
    add constraint operations_subject check (
        (what in ('cancel', 'redrive', 'reveal', 'send_now')) = (job_id is not null)
        and (what in ('pause', 'resume', 'set_budget', 'delete_budget')) = (channel is not null)
        and (what = 'redrive_event') = (event_id is not null)
        and case what when 'enable_endpoint' then endpoint is not null when 'redrive_events' then true else endpoint is null end);

update {{.Schema}}.outbox_events set next_attempt_at = created_at where order_key is not null and next_attempt_at = 'infinity';
drop index {{.Schema}}.outbox_events_pending, {{.Schema}}.outbox_events_topic;
create index outbox_events_due on {{.Schema}}.outbox_events (next_attempt_at, id) where published_at is null and parked_at is null;
alter index {{.Schema}}.outbox_events_touched reset (deduplicate_items);
drop table {{.Schema}}.outbox_signals;
alter table {{.Schema}}.outbox_events drop column headers, drop column order_key, drop column seq;
