-- Purges of tenants.

---- step: create tenant_purges ----
-- A tenant's latest purge. It continues in the named step, after the row with after_at and after_id.
create table if not exists {{.Schema}}.tenant_purges (
    started_at  timestamptz not null,
    finished_at timestamptz,
    after_at    timestamptz,
    after_id    uuid        not null default '00000000-0000-0000-0000-000000000000',
    jobs        bigint      not null default 0,
    tenant      text collate "C" primary key,
    step        text collate "C" not null default 'jobs',
    actor       text        not null
);
create index if not exists tenant_purges_running on {{.Schema}}.tenant_purges (started_at) where finished_at is null;

---- step: grant tenant_purges ----
-- Privileges follow those on tenant_limits, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.tenant_limits'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.tenant_purges to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- step: replace backlog_room_for ----
-- Returns how many more jobs a tenant with a backlog limit may schedule. A result of at least wanted may be an underestimate.
-- During a purge it returns -1, which 0.3.0 takes for a full backlog.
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
    if max_jobs = 1 then -- a purge sets this limit, so that other tenants skip the lookup
        if exists (select from {{.Schema}}.tenant_purges p where p.tenant = of_tenant and p.finished_at is null) then
            return -1;
        end if;
    end if;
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

---- create above / drop below ----

drop table {{.Schema}}.tenant_purges;
