-- Counts of backlogs and quotas that skip the dead rows which an old snapshot keeps.

---- step: add tenant_backlogs.slow ----
-- The count had to read many dead rows.
alter table {{.Schema}}.tenant_backlogs add column if not exists slow boolean;

---- step: add quota_reservations.reserved_at ----
-- Reservations are written under their tenant's lock, so the time ascends for each tenant.
alter table {{.Schema}}.quota_reservations add column if not exists reserved_at timestamptz default statement_timestamp();

---- step: index quota reservations by time ----
-- Only statements that name the predicate can use the index. Idle reservations, which have no token, are left out.
create index concurrently if not exists quota_reservations_recent on {{.Schema}}.quota_reservations (tenant, channel, reserved_at)
    where claim_token <> '00000000-0000-0000-0000-000000000000' and isfinite(reserved_at);

---- step: order the usage log by time ----
-- An ID begins with the time in milliseconds.
alter table {{.Schema}}.tenant_usage_log alter column id set default
    (lpad(to_hex((date_part('epoch', clock_timestamp()) * 1000)::bigint), 12, '0') || right(replace(gen_random_uuid()::text, '-', ''), 20))::uuid;

---- step: leave room in tenant_rates ----
-- Every admission updates a row. The fewer rows share a page, the fewer pages hold the versions that a snapshot keeps.
alter table {{.Schema}}.tenant_rates set (fillfactor = 10);

---- step: create backlog_room_for() ----
-- Returns how many more jobs a tenant with a backlog limit may schedule. A result of at least wanted may be an underestimate.
--
-- While a count is reused, only newer jobs are counted, so it misses jobs that commit late. A count of over 1,000 jobs is reused
-- for a second, plus two seconds per million. A count that an old snapshot makes slow is reused while half of the limit is free,
-- for up to 20 s. Its boundary moves forward meanwhile. One caller then repeats it, and the others get five more seconds.
create or replace function {{.Schema}}.backlog_room_for(of_tenant text, max_jobs integer, changed_at timestamptz, wanted integer) returns integer
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off set jit = off
as $$
declare
    moment constant timestamptz := statement_timestamp();
    -- At a higher isolation level, the count may be old and a lock could abort the caller's transaction.
    may_store constant boolean := current_setting('transaction_isolation') = 'read committed';
    scanned constant regclass := to_regclass('{{.Schema}}.notification_queue_tenant');
    -- The margin covers concurrent inserts, whose IDs are older than their commits.
    boundary_ms constant bigint := (date_part('epoch', moment) * 1000)::bigint - 250;
    boundary constant uuid := rpad(lpad(to_hex(boundary_ms), 12, '0'), 32, '0');
    margin constant integer := greatest(wanted, max_jobs / 2);
    cached record;
    recent boolean;
    repeat_at timestamptz;
    reuse boolean := false;
    first_id uuid;
    older integer;
    jobs integer;
    entries bigint;
    is_slow boolean;
    confirmed boolean := false;
    outdated uuid[];
begin
    select b.id, b.before_id, b.counted_at, b.jobs, b.slow into cached
      from {{.Schema}}.tenant_backlogs b where b.tenant = of_tenant order by b.id desc limit 1;
    if cached.counted_at between changed_at and moment + interval '1 minute' then
        recent := cached.jobs > 1000 and cached.counted_at > moment - (1000000 + 2 * cached.jobs) * interval '1 microsecond';
        -- The hash keeps tenants from repeating their counts at the same moment.
        repeat_at := cached.counted_at + (5000 + least(max_jobs - cached.jobs, 15000)) * interval '1 millisecond'
                     * (0.5 + (hashtext(of_tenant || extract(epoch from cached.counted_at)) & 255) / 512.0);
        reuse := recent or cached.slow is true and moment < repeat_at + interval '5 seconds';
        if reuse and not recent and may_store and moment >= repeat_at then
            perform from {{.Schema}}.tenant_backlogs b where b.tenant = of_tenant and b.id = cached.id for update skip locked;
            reuse := not found;
            confirmed := found;
        end if;
    end if;
    loop
        first_id := case when reuse then cached.before_id else '00000000-0000-0000-0000-000000000000' end;
        entries := pg_stat_get_xact_tuples_returned(scanned);
        select count(*) filter (where t.id < boundary), count(*) into older, jobs from (
            select q.id from {{.Schema}}.notification_queue q
             where q.tenant = of_tenant and q.tenant <> '' and q.status in (0, 1) and q.id >= first_id
             order by q.status, q.id limit max_jobs) t;
        is_slow := may_store and pg_stat_get_xact_tuples_returned(scanned) - entries > 2 * jobs + 200;
        if reuse then
            older := older + cached.jobs;
            jobs := jobs + cached.jobs;
            exit when recent or max_jobs - jobs >= margin;
            reuse := false;
        else
            -- A scan marks dead index entries, so a second one reads them again only if a snapshot needs them.
            is_slow := is_slow and max_jobs - jobs >= margin;
            exit when confirmed or not is_slow;
            confirmed := true;
        end if;
    end loop;
    if (reuse and is_slow and cached.slow and moment < repeat_at and first_id < rpad(lpad(to_hex(boundary_ms - 250), 12, '0'), 32, '0')::uuid)
       or (not reuse and may_store and (older > 1000 or is_slow)) then
        select array_agg(t.id) into outdated
          from (select b.id from {{.Schema}}.tenant_backlogs b where b.tenant = of_tenant for update skip locked) t;
        delete from {{.Schema}}.tenant_backlogs b where b.tenant = of_tenant and b.id = any(outdated);
        insert into {{.Schema}}.tenant_backlogs (id, before_id, counted_at, jobs, slow, tenant)
        values ((left(boundary::text, 14) || right(gen_random_uuid()::text, 22))::uuid, boundary,
                case when reuse then cached.counted_at else moment end, older, is_slow, of_tenant);
    end if;
    return greatest(max_jobs - jobs, 0);
end $$;

---- step: grant backlog_room_for() ----
-- It gets the grantees of the function that it replaces, so that an upgrade needs no new grants and gives no role new access.
do $$
declare g record;
begin
    revoke execute on function {{.Schema}}.backlog_room_for from public;
    for g in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
               from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
              where p.oid = '{{.Schema}}.backlog_room'::regproc loop
        execute format('grant execute on function {{.Schema}}.backlog_room_for to %s', g.grantee);
    end loop;
end $$;

---- step: create backlog_room() ----
-- backlog_room_for() without an underestimate.
create or replace function {{.Schema}}.backlog_room(of_tenant text, max_jobs integer, changed_at timestamptz) returns integer
    language plpgsql
as $$
begin
    return {{.Schema}}.backlog_room_for(of_tenant, max_jobs, changed_at, 2147483647);
end $$;

---- step: create check_request_limits() ----
-- Applies a tenant's backlog limit and reserve to one request, like SchedulingLimits.RoomFor. It returns the room that the
-- request leaves, or nulls if the tenant has no backlog limit or horizon. A statement can make any number of requests, so the
-- room is kept in a transaction-local setting. Replays use it up too, so it is counted again before a request is refused.
create or replace function {{.Schema}}.check_request_limits(
    of_tenant text, jobs integer, is_high boolean, out horizon_us bigint, out backlog_full boolean, out room integer, out reserve integer
)
    language plpgsql
as $$
declare
    setting constant text := 'notifyq.backlog_' || (hashtext(of_tenant) & 255);
    cache_key constant text := concat_ws(' ', '{{.Schema}}', extract(epoch from statement_timestamp()), of_tenant);
    cached constant text[] := nullif(current_setting(setting, true), '');
    exact boolean := false;
    limits record;
begin
    if cached[1] = cache_key then
        horizon_us := cached[2];
        room := cached[3];
        reserve := cached[4];
        exact := cached[5];
    end if;
    loop
        backlog_full := room < case when is_high or reserve = 0 then 1 else reserve + jobs end;
        exit when exact or not backlog_full;
        select l.horizon_us, l.backlog, l.backlog_reserve, l.updated_at into limits
          from {{.Schema}}.tenant_limits l where l.tenant = of_tenant and (l.backlog > 0 or l.horizon_us > 0);
        if not found then
            select null, null, null, null into horizon_us, backlog_full, room, reserve;
            return;
        end if;
        horizon_us := coalesce(nullif(limits.horizon_us, 0), 365 * 86400000000);
        reserve := case when limits.backlog_reserve < limits.backlog then limits.backlog_reserve else 0 end;
        room := case limits.backlog when 0 then 2147483647
                else {{.Schema}}.backlog_room_for(of_tenant, limits.backlog, limits.updated_at, reserve + greatest(jobs, 1)) end;
        exact := true;
    end loop;
    if not backlog_full then
        room := room - jobs;
        exact := false;
    end if;
    perform set_config(setting, array[cache_key, horizon_us::text, room::text, reserve::text, exact::text]::text, true);
end $$;

---- step: create group_subqueue() ----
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

---- step: create replace_group() ----
-- Cancels a group's jobs other than keep. Writing the group's row serializes replacements: the second one sees the first
-- one's job, or gets a serialization failure above READ COMMITTED.
create or replace function {{.Schema}}.replace_group(of_tenant text, of_group text, keep uuid[], out cancelled integer, out in_flight integer)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_sort = off set jit = off
as $$
declare
    ids uuid[];
begin
    insert into {{.Schema}}.groups (tenant, name) values (of_tenant, of_group)
    on conflict (tenant, name) do update set changed_at = excluded.changed_at;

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

---- create above / drop below ----

-- The replaced functions work again only after migrations 026 and 032 have been reapplied.
drop function {{.Schema}}.backlog_room_for;
alter table {{.Schema}}.tenant_usage_log alter column id set default gen_random_uuid();
alter table {{.Schema}}.tenant_rates set (fillfactor = 50);
alter table {{.Schema}}.quota_reservations drop column reserved_at;
alter table {{.Schema}}.tenant_backlogs drop column slow;
