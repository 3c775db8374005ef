-- Groups, replacement, and cancellation of jobs in flight.

---- step: create groups ----
-- A group has a row only while it is paused or being swept, and for a while after a change. Jobs with IDs up to
-- cancel_through are cancelled. sweep_after is the position of sweep_group, or null if it has finished.
create table if not exists {{.Schema}}.groups (
    tenant         text collate "C" not null,
    name           text collate "C" not null,
    changed_at     timestamptz not null default statement_timestamp(),
    paused_at      timestamptz,
    cancel_through uuid,
    sweep_after    uuid,
    primary key (tenant, name)
);

---- step: grant groups ----
-- Roles that may use the queue get the same privileges, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.notification_queue'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on %s to %s', g.privilege_type, '{{.Schema}}.groups'::regclass, g.grantee);
    end loop;
end $$;

---- step: add cancel_reason ----
-- Set if the job was cancelled while a worker held it. It gets no further attempt.
alter table {{.Schema}}.notification_queue add column if not exists cancel_reason text;

---- step: allow group operations ----
alter table {{.Schema}}.operations
    add column if not exists group_name text collate "C",
    drop constraint if exists operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group')) not valid;

---- step: validate operations ----
alter table {{.Schema}}.operations validate constraint operations_what;

---- step: create group_subqueue ----
-- The subqueue of a group's next job. It must agree with groupSubqueuesSQL in internal/store.
create or replace function {{.Schema}}.group_subqueue(of_tenant text, of_group text) returns text
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off
as $$
begin
    perform 1 from {{.Schema}}.notifications n where n.tenant = of_tenant and n.group_name = of_group offset 99 limit 1;
    return case when found then '#~' || (hashtext(of_group) & 255) else '' end;
end $$;

---- step: create cancel_jobs ----
-- Cancels the pending jobs among ids and marks the claimed ones. Locking comes first, so that no job changes its status
-- between the two. "status + 0" rules out the partial indexes.
create or replace function {{.Schema}}.cancel_jobs(ids uuid[], why text, out cancelled integer, out in_flight integer)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
begin
    ids := array(select q.id from {{.Schema}}.notification_queue q where q.id = any(ids) order by q.id for update);

    with gone as (
        delete from {{.Schema}}.notification_queue q where q.id = any(ids) and q.status + 0 = 0 returning q.*
    ), slot as (
        delete from {{.Schema}}.rate_limit_reservations r using gone
         where r.job_id = any(array[gone.id]) and (r.booked or gone.first_attempt_at is null)
    )
    insert into {{.Schema}}.notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reconciliation_granted,
                redrive_count, last_redriven_at, first_attempt_at, reason, last_error, error_code, provider)
    select id, tenant, 5, statement_timestamp(), attempt_count, max_attempts, reconciliation_granted,
           redrive_count, last_redriven_at, first_attempt_at, coalesce(cancel_reason, why), last_error, error_code, provider
      from gone;
    get diagnostics cancelled = row_count;

    in_flight := cardinality(ids) - cancelled;
    if in_flight > 0 then
        update {{.Schema}}.notification_queue q set cancel_reason = why where q.id = any(ids) and q.cancel_reason is null;
    end if;
end $$;

---- step: create replace_group ----
-- Cancels a group's jobs other than keep. Writing the group's row serializes replacements: the second one sees the first
-- one's job, or gets a serialization failure above READ COMMITTED.
create or replace function {{.Schema}}.replace_group(of_tenant text, of_group text, keep uuid[], out cancelled integer, out in_flight integer)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off
as $$
declare
    ids uuid[];
begin
    insert into {{.Schema}}.groups (tenant, name) values (of_tenant, of_group)
    on conflict (tenant, name) do update set changed_at = excluded.changed_at;

    ids := array(select n.id from {{.Schema}}.notifications n where n.tenant = of_tenant and n.group_name = of_group
                 except
                 select unnest(keep));
    select * into cancelled, in_flight from {{.Schema}}.cancel_jobs(ids, 'replaced');
end $$;

---- step: create sweep_group ----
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
    if g.paused_at is null then -- the pause does not count as retry time
        update {{.Schema}}.notification_queue q
           set next_attempt_at = moment, updated_at = moment, waits_for = null,
               tried_since = case when isfinite(q.updated_at) then (q.tried_since at time zone 'UTC' + (moment - q.updated_at)) at time zone 'UTC' end
         where q.id = any(ids) and q.waits_for = 'group';
        get diagnostics resumed = row_count;
    end if;

    update {{.Schema}}.groups
       set sweep_after = case when more then ids[batch] end, cancel_through = case when more then cancel_through end, changed_at = moment
     where tenant = of_tenant and name = of_group;
end $$;

---- step: build notifications_group ----
create index concurrently if not exists notifications_group on {{.Schema}}.notifications (group_name, tenant, id)
    where group_name is not null;

---- step: build notification_queue_cancelled ----
create index concurrently if not exists notification_queue_cancelled on {{.Schema}}.notification_queue (id)
    where cancel_reason is not null;

---- step: build groups_sweeping ----
create index concurrently if not exists groups_sweeping on {{.Schema}}.groups (changed_at)
    where sweep_after is not null;

---- step: build groups_idle ----
create index concurrently if not exists groups_idle on {{.Schema}}.groups (changed_at)
    where sweep_after is null and paused_at is null;

---- create above / drop below ----

drop function {{.Schema}}.sweep_group, {{.Schema}}.replace_group, {{.Schema}}.cancel_jobs, {{.Schema}}.group_subqueue;
drop index {{.Schema}}.notifications_group;
delete from {{.Schema}}.operations where group_name is not null;
alter table {{.Schema}}.operations
    drop column group_name,
    drop constraint operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now'));
alter table {{.Schema}}.notification_queue drop column cancel_reason;
drop table {{.Schema}}.groups;
