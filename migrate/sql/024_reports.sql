-- Delivery reports.

---- step: allow any operation name ----
-- A pattern, so that a new kind of operation needs no migration.
alter table {{.Schema}}.operations
    drop constraint if exists operations_what,
    add constraint operations_what check (what ~ '^[a-z_]{1,40}$') not valid;

---- step: validate operations ----
alter table {{.Schema}}.operations validate constraint operations_what;

---- step: add delivery state ----
alter table {{.Schema}}.notifications
    add column if not exists delivery_state text collate "C",
    add column if not exists delivery_state_at timestamptz;

---- step: create report tables ----
-- job_id is all zeros if no job was found. Only such a row has tenant, channel and recipient_key, for a later match.
-- address is null for the job's own recipient. A worker examines the report again at recheck_at.
create table if not exists {{.Schema}}.delivery_reports (
    job_id          uuid        not null,
    key             uuid        not null,
    occurred_at     timestamptz not null,
    received_at     timestamptz not null,
    recheck_at      timestamptz,
    suppress_for_us bigint,
    authenticated   boolean     not null,
    events          boolean     not null,
    kind            text collate "C" not null,
    provider        text collate "C" not null,
    provider_id     text,
    address         text collate "C",
    code            text,
    detail          text,
    tenant          text collate "C",
    channel         text collate "C",
    recipient_key   text collate "C",
    primary key (job_id, key)
);
create index if not exists delivery_reports_recheck on {{.Schema}}.delivery_reports (recheck_at) where recheck_at is not null;
create index if not exists delivery_reports_address on {{.Schema}}.delivery_reports (md5(address)) where address is not null;
create index if not exists delivery_reports_unmatched on {{.Schema}}.delivery_reports (received_at) where channel is not null;

-- Reports per channel and Unix hour. Shards let transactions commit concurrently. A row with expected makes the channel's
-- retries wait for reports.
create table if not exists {{.Schema}}.report_counts (
    channel    text collate "C" not null,
    hour       integer  not null,
    shard      smallint not null,
    expected   boolean  not null,
    delivered  bigint   not null,
    bounced    bigint   not null,
    complained bigint   not null,
    primary key (channel, hour, shard)
) with (fillfactor = 50);

-- The worker options that are on and that clients must follow when they end a job.
create table if not exists {{.Schema}}.worker_options (
    name text collate "C" primary key
);

---- step: grant report tables ----
-- Privileges follow those on notification_attempts, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.notification_attempts'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.delivery_reports, {{.Schema}}.report_counts, {{.Schema}}.worker_options to %s',
                       g.privilege_type, g.grantee);
    end loop;
end $$;

---- step: replace check_invariants() ----
-- A job that a report has settled keeps the row of its last attempt, and any earlier event. Such jobs
-- outlive a downgrade, so this definition does too.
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

---- create above / drop below ----

drop table {{.Schema}}.delivery_reports, {{.Schema}}.report_counts, {{.Schema}}.worker_options;
alter table {{.Schema}}.notifications drop column delivery_state, drop column delivery_state_at;
delete from {{.Schema}}.operations where what not in
    ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
     'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group', 'set_policy', 'delete_policy');
alter table {{.Schema}}.operations
    drop constraint operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group', 'set_policy', 'delete_policy'));
