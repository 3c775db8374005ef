-- Replaces the check constraints of the three busiest tables with one function each, which makes a single write cheaper.
-- functions/rules.sql explains how. Citus keeps the plain constraints.
--
-- The new constraints are NOT VALID, which avoids a scan. The stored rows have passed the same rules. Each table has its own step,
-- so no step waits for a lock while it holds another.

---- step: create refuse_row() ----
-- Raises a check violation that names the rule, and quotes nothing from the row. It is strict, so a valid row does not call it.
create or replace function {{.Schema}}.refuse_row(broken_rule text) returns boolean
    language plpgsql immutable strict parallel safe
as $$
begin
    raise check_violation using constraint = broken_rule,
        message = pg_catalog.format('new row violates check constraint "%s"', broken_rule);
end $$;

---- step: create check_notification_row() ----
-- Returns the first rule of notifications that a row breaks, or null.
create or replace function {{.Schema}}.check_notification_row(
    idempotency_key text, recipient text, channel text, priority smallint, max_attempts smallint, scheduled_at timestamptz,
    expires_at timestamptz, erased_at timestamptz
) returns text
    language plpgsql immutable parallel safe
as $$
begin
    return case
        when not (channel operator(pg_catalog.=) any ('{EMAIL,SMS,PUSH}')
                  or channel operator(pg_catalog.~) '^[A-Za-z][A-Za-z0-9_.-]{0,63}$')
            then 'notifications_channel'
        when not (expires_at operator(pg_catalog.>) scheduled_at)
            then 'notifications_expiry'
        when not (idempotency_key operator(pg_catalog.<>) '')
            then 'notifications_key_not_empty'
        when not (max_attempts operator(pg_catalog.>=) 1 and max_attempts operator(pg_catalog.<=) 1000)
            then 'notifications_max_attempts'
        when not (priority operator(pg_catalog.>=) 1 and priority operator(pg_catalog.<=) 3)
            then 'notifications_priority'
        when not ((recipient operator(pg_catalog.=) '') operator(pg_catalog.=) (erased_at is not null))
            then 'notifications_recipient'
    end;
end $$;

---- step: create check_queue_row() ----
-- Returns the first rule of notification_queue that a row breaks, or null.
create or replace function {{.Schema}}.check_queue_row(
    status smallint, priority smallint, attempt_count smallint, max_attempts smallint, redrive_count integer, claim_token uuid,
    locked_by text, locked_at timestamptz, leased_until timestamptz, started_at timestamptz, first_attempt_at timestamptz,
    last_redriven_at timestamptz
) returns text
    language plpgsql immutable parallel safe
as $$
begin
    return case
        when not (attempt_count operator(pg_catalog.>=) 0
                  and attempt_count operator(pg_catalog.<) (max_attempts operator(pg_catalog.+) status))
            then 'notification_queue_attempts'
        when not (pg_catalog.num_nonnulls(claim_token, locked_by, locked_at, leased_until)
                  operator(pg_catalog.=) (4 operator(pg_catalog.*) status))
            then 'notification_queue_claim'
        when not (attempt_count operator(pg_catalog.=) 0 or first_attempt_at is not null)
            then 'notification_queue_first_attempt'
        when not (priority operator(pg_catalog.>=) 1 and priority operator(pg_catalog.<=) 3)
            then 'notification_queue_priority'
        when not ((redrive_count operator(pg_catalog.=) 0) operator(pg_catalog.=) (last_redriven_at is null)
                  and redrive_count operator(pg_catalog.>=) 0 and redrive_count operator(pg_catalog.<=) 1000)
            then 'notification_queue_redrive'
        when not (started_at is null or status operator(pg_catalog.=) 1)
            then 'notification_queue_started'
    end;
end $$;

---- step: create check_event_row() ----
-- Returns the first rule of outbox_events that a row breaks, or null.
create or replace function {{.Schema}}.check_event_row(
    job_id uuid, status smallint, redrive_count integer, attempt_count smallint, topic text, key text, body bytea,
    failure_count integer, claim_token uuid, locked_by text, published_at timestamptz, parked_at timestamptz, parked_reason text
) returns text
    language plpgsql immutable parallel safe
as $$
begin
    return case
        when not ((claim_token is null) operator(pg_catalog.=) (locked_by is null))
            then 'outbox_events_claim'
        when not (published_at is null or parked_at is null)
            then 'outbox_events_end'
        when not (claim_token is null or published_at is null and parked_at is null)
            then 'outbox_events_ended_unclaimed'
        when not (failure_count operator(pg_catalog.>=) 0)
            then 'outbox_events_failures'
        when not (case when job_id is null
                       then topic is not null and key is not null and body is not null
                        and status is null and redrive_count is null and attempt_count is null
                       else topic is null and key is null and body is null
                        and status is not null and redrive_count is not null and attempt_count is not null
                        and status operator(pg_catalog.>=) 2 and status operator(pg_catalog.<=) 4
                        and redrive_count operator(pg_catalog.>=) 0 and attempt_count operator(pg_catalog.>=) 0 end)
            then 'outbox_events_kind'
        when not (case when parked_at is null then parked_reason is null
                       else parked_reason is not null and parked_reason operator(pg_catalog.=) any ('{exhausted,refused,disabled}') end)
            then 'outbox_events_parked'
    end;
end $$;

---- step: grant the functions ----
-- A constraint runs with the writer's privileges, and the functions read no table. A table's writers get grants of their own, so
-- that a script which revokes all functions from PUBLIC does not stop them.
do $$
declare g record;
begin
    for g in select f.signature, w.grantee
               from (values
                   ('{{.Schema}}.notifications',
                    '{{.Schema}}.check_notification_row(text, text, text, smallint, smallint, timestamptz, timestamptz, timestamptz)'),
                   ('{{.Schema}}.notification_queue',
                    '{{.Schema}}.check_queue_row(smallint, smallint, smallint, smallint, integer, uuid, text, timestamptz, timestamptz, timestamptz, timestamptz, timestamptz)'),
                   ('{{.Schema}}.outbox_events',
                    '{{.Schema}}.check_event_row(uuid, smallint, integer, smallint, text, text, bytea, integer, uuid, text, timestamptz, timestamptz, text)')
               ) f (relation, signature), lateral (
                   select a.grantee::regrole::text
                     from (select relacl from pg_catalog.pg_class where oid = f.relation::regclass
                           union all select attacl from pg_catalog.pg_attribute where attrelid = f.relation::regclass) t (acl),
                          pg_catalog.aclexplode(t.acl) a
                    where a.privilege_type in ('INSERT', 'UPDATE') and a.grantee <> 0
                   union values ('public'), ('pg_write_all_data')
               ) w (grantee) loop
        execute pg_catalog.format('grant execute on function {{.Schema}}.refuse_row(text), %s to %s', g.signature, g.grantee);
    end loop;
end $$;

---- step: replace the constraints of notifications ----
do $$
begin
    if pg_catalog.current_setting('citus.version', true) is null then
        alter table {{.Schema}}.notifications
            drop constraint if exists notifications_channel,
            drop constraint if exists notifications_expiry,
            drop constraint if exists notifications_key_not_empty,
            drop constraint if exists notifications_max_attempts,
            drop constraint if exists notifications_priority,
            drop constraint if exists notifications_recipient,
            drop constraint if exists notifications_rules,
            add constraint notifications_rules check ({{.Schema}}.refuse_row({{.Schema}}.check_notification_row(
                idempotency_key, recipient, channel, priority, max_attempts, scheduled_at, expires_at, erased_at
            ))) not valid;
    end if;
end $$;

---- step: replace the constraints of notification_queue ----
do $$
begin
    if pg_catalog.current_setting('citus.version', true) is null then
        alter table {{.Schema}}.notification_queue
            drop constraint if exists notification_queue_attempts,
            drop constraint if exists notification_queue_claim,
            drop constraint if exists notification_queue_first_attempt,
            drop constraint if exists notification_queue_priority,
            drop constraint if exists notification_queue_redrive,
            drop constraint if exists notification_queue_started,
            drop constraint if exists notification_queue_rules,
            add constraint notification_queue_rules check ({{.Schema}}.refuse_row({{.Schema}}.check_queue_row(
                status, priority, attempt_count, max_attempts, redrive_count, claim_token, locked_by, locked_at, leased_until,
                started_at, first_attempt_at, last_redriven_at
            ))) not valid;
    end if;
end $$;

---- step: replace the constraints of outbox_events ----
do $$
begin
    if pg_catalog.current_setting('citus.version', true) is null then
        alter table {{.Schema}}.outbox_events
            drop constraint if exists outbox_events_claim,
            drop constraint if exists outbox_events_end,
            drop constraint if exists outbox_events_ended_unclaimed,
            drop constraint if exists outbox_events_failures,
            drop constraint if exists outbox_events_kind,
            drop constraint if exists outbox_events_parked,
            drop constraint if exists outbox_events_rules,
            add constraint outbox_events_rules check ({{.Schema}}.refuse_row({{.Schema}}.check_event_row(
                job_id, status, redrive_count, attempt_count, topic, key, body, failure_count, claim_token, locked_by, published_at,
                parked_at, parked_reason
            ))) not valid;
    end if;
end $$;

---- step: turn off deduplication in notifications_recipient_key ----
-- The functions cost more for each row, and these steps save that in a batch. The keys of these indexes include the ID, so
-- the search for duplicates before each page split finds almost none.
alter index {{.Schema}}.notifications_recipient_key set (deduplicate_items = off);

---- step: turn off deduplication in notification_queue_due ----
alter index {{.Schema}}.notification_queue_due set (deduplicate_items = off);

---- step: turn off deduplication in notification_queue_flow ----
alter index {{.Schema}}.notification_queue_flow set (deduplicate_items = off);

---- step: turn off deduplication in notification_queue_processing ----
alter index {{.Schema}}.notification_queue_processing set (deduplicate_items = off);

---- step: turn off deduplication in outbox_events_pending ----
alter index {{.Schema}}.outbox_events_pending set (deduplicate_items = off);

---- step: turn off deduplication in outbox_events_topic ----
alter index {{.Schema}}.outbox_events_topic set (deduplicate_items = off);

---- step: mark check_event_row() ----
-- This tells a schema-only dump from one of an interrupted upgrade.
comment on function {{.Schema}}.check_event_row(uuid, smallint, integer, smallint, text, text, bytea, integer, uuid, text, timestamptz, timestamptz, text) is 'marked in notifyq schema 85';

---- create above / drop below ----

alter table {{.Schema}}.notifications
    drop constraint if exists notifications_rules,
    drop constraint if exists notifications_channel,
    add constraint notifications_channel check (channel in ('EMAIL', 'SMS', 'PUSH') or channel ~ '^[A-Za-z][A-Za-z0-9_.-]{0,63}$') not valid,
    drop constraint if exists notifications_expiry,
    add constraint notifications_expiry check (expires_at > scheduled_at) not valid,
    drop constraint if exists notifications_key_not_empty,
    add constraint notifications_key_not_empty check (idempotency_key <> '') not valid,
    drop constraint if exists notifications_max_attempts,
    add constraint notifications_max_attempts check (max_attempts between 1 and 1000) not valid,
    drop constraint if exists notifications_priority,
    add constraint notifications_priority check (priority between 1 and 3) not valid,
    drop constraint if exists notifications_recipient,
    add constraint notifications_recipient check ((recipient = '') = (erased_at is not null)) not valid;
drop function {{.Schema}}.check_notification_row(text, text, text, smallint, smallint, timestamptz, timestamptz, timestamptz);

alter table {{.Schema}}.notification_queue
    drop constraint if exists notification_queue_rules,
    drop constraint if exists notification_queue_attempts,
    add constraint notification_queue_attempts check (attempt_count >= 0 and attempt_count < max_attempts + status) not valid,
    drop constraint if exists notification_queue_claim,
    add constraint notification_queue_claim check (num_nonnulls(claim_token, locked_by, locked_at, leased_until) = 4 * status) not valid,
    drop constraint if exists notification_queue_first_attempt,
    add constraint notification_queue_first_attempt check (attempt_count = 0 or first_attempt_at is not null) not valid,
    drop constraint if exists notification_queue_priority,
    add constraint notification_queue_priority check (priority between 1 and 3) not valid,
    drop constraint if exists notification_queue_redrive,
    add constraint notification_queue_redrive check ((redrive_count = 0) = (last_redriven_at is null) and redrive_count between 0 and 1000) not valid,
    drop constraint if exists notification_queue_started,
    add constraint notification_queue_started check (started_at is null or status = 1) not valid;
drop function {{.Schema}}.check_queue_row(smallint, smallint, smallint, smallint, integer, uuid, text, timestamptz, timestamptz, timestamptz, timestamptz, timestamptz);

alter table {{.Schema}}.outbox_events
    drop constraint if exists outbox_events_rules,
    drop constraint if exists outbox_events_claim,
    add constraint outbox_events_claim check ((claim_token is null) = (locked_by is null)) not valid,
    drop constraint if exists outbox_events_end,
    add constraint outbox_events_end check (published_at is null or parked_at is null) not valid,
    drop constraint if exists outbox_events_ended_unclaimed,
    add constraint outbox_events_ended_unclaimed check (claim_token is null or published_at is null and parked_at is null) not valid,
    drop constraint if exists outbox_events_failures,
    add constraint outbox_events_failures check (failure_count >= 0) not valid,
    drop constraint if exists outbox_events_kind,
    add constraint outbox_events_kind check (
        case when job_id is null
             then topic is not null and key is not null and body is not null
              and status is null and redrive_count is null and attempt_count is null
             else topic is null and key is null and body is null
              and status is not null and redrive_count is not null and attempt_count is not null
              and status between 2 and 4 and redrive_count >= 0 and attempt_count >= 0 end) not valid,
    drop constraint if exists outbox_events_parked,
    add constraint outbox_events_parked check (
        case when parked_at is null then parked_reason is null
             else parked_reason is not null and parked_reason in ('exhausted', 'refused', 'disabled') end) not valid;
drop function {{.Schema}}.check_event_row(uuid, smallint, integer, smallint, text, text, bytea, integer, uuid, text, timestamptz, timestamptz, text);

drop function {{.Schema}}.refuse_row(text);
alter index {{.Schema}}.notifications_recipient_key reset (deduplicate_items);
alter index {{.Schema}}.notification_queue_due reset (deduplicate_items);
alter index {{.Schema}}.notification_queue_flow reset (deduplicate_items);
alter index {{.Schema}}.notification_queue_processing reset (deduplicate_items);
alter index {{.Schema}}.outbox_events_pending reset (deduplicate_items);
alter index {{.Schema}}.outbox_events_topic reset (deduplicate_items);
