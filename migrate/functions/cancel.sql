-- Cancellation and groups


-- Gives the jobs no further attempt: it ends the pending ones, and marks those that are claimed or have failed. Locking
-- comes first, so that no job in the queue changes its status meanwhile. "status + 0" rules out the partial indexes.
create or replace function {{.Schema}}.cancel_jobs(ids uuid[], why text, out cancelled integer, out in_flight integer)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
declare
    moment constant timestamptz := clock_timestamp(); -- after the jobs of the same statement
    queued uuid[];
    job uuid;
begin
    queued := array(select q.id from {{.Schema}}.notification_queue q where q.id = any(ids) order by q.id for update);

    with gone as (
        delete from {{.Schema}}.notification_queue q where q.id = any(queued) and q.status + 0 = 0 returning q.*
    ), slot as (
        delete from {{.Schema}}.rate_limit_reservations r using gone
         where r.job_id = any(array[gone.id]) and (r.booked or gone.first_attempt_at is null)
    )
    insert into {{.Schema}}.notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reconciliation_granted,
                redrive_count, last_redriven_at, first_attempt_at, reason, last_error, error_code, provider)
    select id, tenant, 5, moment, attempt_count, max_attempts, reconciliation_granted,
           redrive_count, last_redriven_at, first_attempt_at, coalesce(cancel_reason, why), last_error, error_code, provider
      from gone;
    get diagnostics cancelled = row_count;

    in_flight := cardinality(queued) - cancelled;
    if in_flight > 0 then
        update {{.Schema}}.notification_queue q set cancel_reason = why where q.id = any(queued) and q.cancel_reason is null;
    end if;

    -- The rest includes a job that is being redriven right now. The pre-send gate reads its mark.
    ids := array(select unnest(ids) except select unnest(queued));
    if ids <> '{}' then
        update {{.Schema}}.notifications n set withdrawn = why
         where n.id = any(ids) and n.withdrawn is null
           and not exists (select from {{.Schema}}.notification_outcomes o where o.id = n.id and o.status + 0 in (2, 5));
    end if;

    if cancelled > 0 and exists (select from {{.Schema}}.worker_options w where w.name = 'request_events') then
        foreach job in array queued loop
            insert into {{.Schema}}.finished_jobs (job_id, finished_at) values (job, moment) on conflict do nothing;
        end loop;
    end if;
end $$;


-- The subqueue of a group's next job. It must agree with groupSubqueuesSQL in internal/store.
create or replace function {{.Schema}}.group_subqueue(of_tenant text, of_group text) returns text
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_sort = off set jit = off
as $$
begin
    -- The order rules out the tenant's index, which looks as good while the table is small.
    perform 1 from {{.Schema}}.notifications n where n.group_name = any(array[of_group]) and n.tenant = of_tenant
      order by n.group_name offset 99 limit 1;
    return case when found then '#~' || (hashtext(of_group) & 255) else '' end;
end $$;


-- Cancels a group's jobs other than keep. Writing the group's row serializes replacements: the second one sees the first
-- one's job, or gets a serialization failure above READ COMMITTED.
create or replace function {{.Schema}}.replace_group(of_tenant text, of_group text, keep uuid[], out cancelled integer, out in_flight integer)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_sort = off set jit = off
as $$
declare
    ids uuid[];
    moment constant timestamptz := clock_timestamp(); -- after the requests of the same statement
begin
    insert into {{.Schema}}.groups (tenant, name) values (of_tenant, of_group)
    on conflict (tenant, name) do update set changed_at = excluded.changed_at;

    -- A job's replacement also covers the earlier requests of notify_json(). A notice's does that through its version, and
    -- says so with the highest ID in keep.
    -- The conditions are separate, because a statement needs its privileges even for a branch that it skips.
    if keep <> '{}' and 'ffffffff-ffff-ffff-ffff-ffffffffffff' <> all(keep) and has_table_privilege('{{.Schema}}.notice_requests', 'select') then
        perform 1 from {{.Schema}}.notice_requests r where r.group_name = of_group and r.tenant = of_tenant
          order by r.group_name, r.tenant, r.created_at limit 1;
        if found then
            update {{.Schema}}.groups set replaced_at = greatest(replaced_at, moment) where tenant = of_tenant and name = of_group;
        end if;
    end if;

    -- Sent and cancelled jobs are most of a long history, and cancel_jobs would look up each one three times. The order
    -- rules out the tenant's index, as in group_subqueue.
    ids := array((select n.id from {{.Schema}}.notifications n
                   where n.group_name = any(array[of_group]) and n.tenant = of_tenant
                     and not exists (select from {{.Schema}}.notification_outcomes o where o.id = n.id and o.status + 0 in (2, 5) offset 0)
                   order by n.group_name)
                 except
                 select unnest(keep));
    select * into cancelled, in_flight from {{.Schema}}.cancel_jobs(ids, 'replaced');
end $$;


-- Applies a cancellation or resumption to the group's next jobs. It does nothing while another transaction holds the group.
create or replace function {{.Schema}}.sweep_group(
    of_tenant text, of_group text, batch integer, out cancelled integer, out in_flight integer, out resumed integer, out more boolean
)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
    set enable_sort = off
as $$
declare
    g record;
    ids uuid[];
    moment constant timestamptz := statement_timestamp();
begin
    select 0, 0, 0, false into cancelled, in_flight, resumed, more;
    select * into g from {{.Schema}}.groups where tenant = of_tenant and name = of_group for update skip locked;
    if g.sweep_after is null then
        return;
    end if;
    -- With "=", the planner could get this order from the primary key and scan every job.
    ids := array(select n.id from {{.Schema}}.notifications n
                  where n.group_name = any(array[of_group]) and n.tenant = of_tenant and n.id > g.sweep_after
                  order by n.group_name, n.id limit batch + 1);
    more := cardinality(ids) > batch;
    ids := ids[:batch];

    select * into cancelled, in_flight
      from {{.Schema}}.cancel_jobs(array(select id from unnest(ids) id where id <= g.cancel_through), 'group_cancelled');
    if g.paused_at is null then
        -- Workers of 0.3.0 do not refund the pause themselves. The mark keeps later ones from refunding it again.
        update {{.Schema}}.notification_queue q
           set next_attempt_at = moment, updated_at = moment, waits_for = null,
               tried_since = case when isfinite(least(q.refunded_until, q.updated_at))
                                  then (q.tried_since at time zone 'UTC' + (moment - least(q.refunded_until, q.updated_at))) at time zone 'UTC' end,
               refunded_until = case when q.tried_since is null or q.refused_at is not null then q.refunded_until else moment end
         where q.id = any(ids) and q.waits_for = 'group';
        get diagnostics resumed = row_count;
    end if;

    update {{.Schema}}.groups
       set sweep_after = case when more then ids[batch] end, cancel_through = case when more then cancel_through end, changed_at = moment
     where tenant = of_tenant and name = of_group;
end $$;
