-- Event IDs and invariants


-- Returns the ID of a job's event. It is the job's UUIDv7 with version 8, in which the status (2 bits) and the redrive
-- count (10 bits) replace the 12 sub-millisecond bits. The remaining 62 random bits distinguish jobs.
create or replace function {{.Schema}}.event_id(job uuid, status smallint, redrives integer) returns uuid
    language sql immutable parallel safe
    return (left(job::text, 14) || '8' || lpad(to_hex(((status - 2) << 10) | redrives), 3, '0') || right(job::text, 18))::uuid;


-- Returns a row for each violation of a rule that spans tables. It is one statement, so it reads one snapshot. A job that
-- a report has settled keeps the row of its last attempt, and any earlier event. On Citus, migrate converts it to PL/pgSQL.
-- It joins whole tables, so a nested loop is never right, even if the planner believes that the queue is empty.
create or replace function {{.Schema}}.check_invariants() returns table (invariant text, job_id uuid, detail text)
    language sql stable set enable_nestloop = off set jit = off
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
