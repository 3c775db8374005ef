-- Default limits, caps on stored resources, and quotas that count copies.

---- step: add limit options ----
-- options holds caps, countCopies and exemptions; see store.LimitOptions. The row with the empty tenant holds the defaults.
alter table {{.Schema}}.tenant_limits
    add column if not exists options jsonb,
    drop constraint if exists tenant_limits_valid,
    add constraint tenant_limits_valid
        check ((tenant <> '' or paused_at is null) and least(rate, horizon_us, backlog, weight) >= 0 and jsonb_typeof(quotas) = 'object');

---- step: add copies to reservations ----
-- The cc and bcc addresses that count against a quota, in addition to the jobs.
alter table {{.Schema}}.quota_reservations add column if not exists copies integer not null default 0;

---- step: add copies to the usage log ----
alter table {{.Schema}}.tenant_usage_log add column if not exists copies integer not null default 0;

---- step: add copies to usage ----
alter table {{.Schema}}.tenant_usage add column if not exists copies bigint not null default 0;

---- step: index limits that count copies ----
-- Health asks whether there are any.
create index concurrently if not exists tenant_limits_copies on {{.Schema}}.tenant_limits (tenant) where options -> 'countCopies' is not null;

---- step: index contents by tenant ----
create index concurrently if not exists contents_tenant on {{.Schema}}.contents (tenant) where tenant <> '';

---- step: index redrives by owner ----
create index concurrently if not exists redrives_owner on {{.Schema}}.redrives (owner) where owner <> '';

---- step: create cap_room() ----
-- Returns how much more of a resource a tenant may store, which is negative above the cap, or null if it has no cap. With a
-- cap, other callers wait until the transaction ends, so that they count what it stores.
create or replace function {{.Schema}}.cap_room(of_tenant text, cap text) returns bigint
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off
as $$
declare
    most bigint;
    used bigint;
begin
    select l.options ->> cap into most from {{.Schema}}.tenant_limits l
     where l.tenant = any(array[of_tenant, '']) and (l.options ? cap or l.options -> 'exempt' ? cap) order by l.tenant desc limit 1;
    if most is null or of_tenant = '' then
        return null;
    end if;
    perform pg_advisory_xact_lock(hashtextextended(concat_ws(' ', 'notifyq cap', '{{.Schema}}', cap, of_tenant), 0));
    case cap
    when 'contentBytes' then
        select sum(octet_length(c.data)) into used from {{.Schema}}.contents c where c.tenant = of_tenant and c.tenant <> '';
    when 'policies' then
        select count(*) into used from {{.Schema}}.category_policies p where p.override and p.tenant = of_tenant;
    when 'pausedGroups' then
        select count(*) into used from {{.Schema}}.groups g where g.tenant = of_tenant and g.paused_at is not null;
    when 'redrives' then
        select count(*) into used from {{.Schema}}.redrives r where r.owner = of_tenant and r.owner <> '' and r.ended_at is null;
    when 'suppressions' then
        select count(*) into used from {{.Schema}}.suppressions s
         where s.tenant = of_tenant and s.tenant <> '' and s.reason = 'manual' and coalesce(s.expires_at, 'infinity') > statement_timestamp();
    when 'webhookEndpoints' then
        select count(*) into used from {{.Schema}}.tenant_endpoints e where e.tenant = of_tenant;
    end case;
    return most - coalesce(used, 0);
end $$;

---- step: grant cap_room() ----
-- It gets the grantees of its callers, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    revoke execute on function {{.Schema}}.cap_room from public;
    for g in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
               from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
              where p.oid in ('{{.Schema}}.store_content'::regproc, '{{.Schema}}.enqueue'::regproc) loop
        execute format('grant execute on function {{.Schema}}.cap_room to %s', g.grantee);
    end loop;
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
        -- Mirrors TenantLimits.Inherit. A tenant that is exempt from the defaults gets a row too, because inserts do not check that.
        select coalesce(nullif(o.horizon_us, 0), case when (o.options -> 'exempt' ? 'horizonSeconds') is not true then d.horizon_us end, 0) as horizon_us,
               coalesce(nullif(o.backlog, 0), case when (o.options -> 'exempt' ? 'backlog') is not true then d.backlog end, 0) as backlog,
               coalesce(case when o.backlog_reserve < o.backlog then nullif(o.backlog_reserve, 0) end,
                        case when (o.options -> 'exempt' ? 'backlogReserve') is not true then d.backlog_reserve end) as backlog_reserve,
               greatest(o.updated_at, d.updated_at) as updated_at, greatest(o.backlog, o.horizon_us, d.backlog, d.horizon_us) > 0 as is_limited
          into limits
          from (select) t
          left join {{.Schema}}.tenant_limits o on o.tenant = of_tenant
          left join {{.Schema}}.tenant_limits d on d.tenant = '';
        if limits.is_limited is not true or of_tenant = '' then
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

---- step: create store_content() ----
-- Stores a string and returns the ID by which the tenant's payloads can reference it. The extra hour means that repeated
-- calls rarely update, and so lock, the row.
create or replace function {{.Schema}}.store_content(content text, tenant text default null) returns text
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    t text := coalesce(store_content.tenant, '');
    encoded text := left(substr(to_json(content)::text, 2), -1);
    digest text := encode(sha256(convert_to(t || chr(10) || encoded, 'UTF8')), 'hex');
    needed timestamptz := statement_timestamp() + interval '24 hours';
    stored uuid;
    room bigint;
begin
    if coalesce(octet_length(content), 0) not between 1 and 41943040 then
        raise invalid_parameter_value using message = 'content: must be 1 to 41943040 bytes';
    elsif octet_length(t) > 64 or t ~ '[[:cntrl:]]' then
        raise invalid_parameter_value using message = 'tenant: must be at most 64 bytes, without control characters';
    end if;
    select c.id into stored from {{.Schema}}.contents c where c.hash = digest and c.tenant = t limit 1 for key share;
    if stored is null and t <> '' then
        room := {{.Schema}}.cap_room(t, 'contentBytes');
    end if;
    if room is not null then -- the transaction that cap_room() waited for may have stored it
        select c.id into stored from {{.Schema}}.contents c where c.hash = digest and c.tenant = t limit 1 for key share;
    end if;
    if stored is null and octet_length(encoded) > room then
        raise sqlstate 'NQ002' using message = 'tenant: has reached its contentBytes cap';
    elsif stored is null then
        insert into {{.Schema}}.contents (keep_until, tenant, hash, data) values (needed + interval '1 hour', t, digest, encoded);
    else
        update {{.Schema}}.contents c set keep_until = needed + interval '1 hour'
         where c.id = stored and (c.keep_until is null or c.keep_until < needed);
    end if;
    return digest;
end $$;

---- step: create enqueue() ----
-- Validates and stores a job, as ScheduleTx does. job has the fields listed in schedule_json(), with durations in
-- microseconds, and:
--
--   given_recipient  the recipient to fingerprint, if it differs from the stored one
--   recipient_rule   a rule that the recipient breaks, which does not prevent a replay
--   compact          whether to remove the whitespace that jsonb adds to a payload
create or replace function {{.Schema}}.enqueue(
    job jsonb, body text, fallback_body text, out id uuid, out replayed boolean, out error text, out detail text
)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
#variable_conflict use_column
declare
    job_tenant constant text := coalesce(job ->> 'tenant', '');
    job_key constant text := job ->> 'idempotency_key';
    job_channel constant text := job ->> 'channel';
    job_recipient constant text := job ->> 'recipient';
    given constant text := coalesce(job ->> 'given_recipient', job_recipient);
    expiry constant timestamptz := job ->> 'expires_at';
    job_group constant text := nullif(job ->> 'group', '');
    job_category constant text := nullif(job ->> 'category', '');
    job_zone constant text := nullif(job ->> 'time_zone', '');
    is_sensitive constant boolean := nullif(job ->> 'sensitive', 'false');
    window_us constant bigint := job #>> '{digest,window}';
    fallback constant jsonb := job -> 'fallback';
    now_us constant bigint := extract(epoch from statement_timestamp()) * 1000000;
    fallback_after bigint;
    fallback_expiry timestamptz;
    fallback_canonical text;
    fallback_job uuid;
    checked record := {{.Schema}}.check_job(job, body);
    fallback_checked record;
    rejection text := checked.rejection;
    job_subqueue text := '';
    time_fault text;
    horizon_us bigint;
    backlog_full boolean;
    room integer;
    fallback_packed json;
    new_bytes bigint;
    over_cap boolean;
    fingerprint bytea;
    flags integer;
    job_priority integer;
    attempts integer;
    stored json;
    sensitive_body json;
    due_at timestamptz;
    existing record;
begin
    error := 'invalid';
    detail := checked.detail;
    if detail is null and fallback is not null then
        fallback_after := coalesce(fallback ->> 'after', '0');
        fallback_expiry := fallback ->> 'expires_at';
        fallback_checked := {{.Schema}}.check_job(job || fallback, fallback_body);
        fallback_canonical := fallback_checked.canonical;
        fallback_packed := fallback_checked.packed;
        rejection := coalesce(rejection, 'fallback.' || fallback_checked.rejection);
        detail := case
            when fallback_after < 0 then 'fallback.afterSeconds: must not be negative'
            when fallback_after > 365 * 86400 * 1000000.0 then 'fallback.afterSeconds: must be at most 365 days'
            when fallback_expiry is not null and expiry is null then 'fallback.expiresAt: requires an expiry on the notification'
            when fallback_expiry < expiry then 'fallback.expiresAt: must not be before the notification''s expiry'
            else 'fallback.' || fallback_checked.detail
        end;
    end if;
    if detail is not null then
        return;
    end if;

    due_at := coalesce((job ->> 'send_at')::timestamptz,
        statement_timestamp() + coalesce(job ->> 'delay', '0')::numeric::bigint * interval '1 microsecond');
    job_priority := coalesce(job ->> 'priority', '2');
    if job_tenant <> '' then
        select l.horizon_us, l.backlog_full, l.room into horizon_us, backlog_full, room
          from {{.Schema}}.check_request_limits(job_tenant, 1 + num_nonnulls(fallback), job_priority = 3) l;
    end if;
    if job_tenant <> '' and is_sensitive is not true and coalesce(checked.packed, fallback_packed) is not null then
        select sum((m ->> 'bytes')::bigint - (select sum(octet_length(t)) from json_array_elements_text(m -> 'texts') t)) into new_bytes
          from unnest(array[checked.packed, fallback_packed]) m;
        select new_bytes - coalesce(sum(c.size), 0) into new_bytes
          from unnest(array[checked.packed, fallback_packed]) m, json_array_elements_text(m -> 'contents') h,
               lateral (select octet_length(c.data) as size from {{.Schema}}.contents c where c.hash = h limit 1) c;
        if new_bytes > 0 then
            over_cap := new_bytes > {{.Schema}}.cap_room(job_tenant, 'contentBytes');
        end if;
    end if;
    horizon_us := coalesce(horizon_us, 365 * 86400000000);
    time_fault := case
        when due_at > statement_timestamp() + horizon_us * interval '1 microsecond' then format(
            case when job ->> 'send_at' is null then 'delay: must be at most %s%s' else 'send_at: must be at most %s%s ahead' end,
            case horizon_us % 86400000000 when 0 then horizon_us / 86400000000 || ' day' else horizon_us / 1000000 || ' second' end,
            case when horizon_us not in (1000000, 86400000000) then 's' end)
        when expiry <= greatest(due_at, statement_timestamp()) then 'expires_at: must be after the due time'
    end;
    fingerprint := {{.Schema}}.job_fingerprint(job, checked.canonical, fallback_canonical);
    -- on_ambiguous: 1 parks, 2 has options, 4 is packed.
    flags := (job @> '{"on_ambiguous": "park"}')::integer
        + 2 * (num_nonnulls(job_group, job_category, job_zone, is_sensitive, window_us) > 0)::integer
        + 4 * (checked.packed is not null)::integer;
    attempts := coalesce(job ->> 'max_attempts', '1000');
    if is_sensitive then
        sensitive_body := checked.body::json;
        stored := {{.Schema}}.sensitive_placeholder(sensitive_body, checked.packed);
    else
        stored := coalesce(checked.packed, checked.body::json);
    end if;
    if job_group is not null then
        job_subqueue := {{.Schema}}.group_subqueue(job_tenant, job_group);
    end if;

    -- Retention can delete a conflicting job between the insert and the lookup. The inserts use VALUES, because Citus
    -- fails in PL/pgSQL if an INSERT ... SELECT with RETURNING skips a row.
    for round in 1 .. 5 loop
        if rejection is null and time_fault is null and backlog_full is not true and over_cap is not true then
            insert into {{.Schema}}.notifications as n (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel,
                payload, priority, scheduled_at, expires_at, max_attempts, on_ambiguous, created_at, legacy,
                group_name, category, time_zone, sensitive, digest_key, digest_window_us)
            values ((lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000) || '8000'
                    || right(gen_random_uuid()::text, 12))::uuid,
                    job_tenant, job_key, fingerprint, job_recipient, coalesce(job ->> 'recipient_key', job_recipient), job_channel,
                    stored, job_priority, due_at, expiry, attempts, flags, statement_timestamp(), null,
                    job_group, job_category, job_zone, is_sensitive, nullif(job #>> '{digest,key}', ''), window_us)
            on conflict (tenant, idempotency_key) do nothing
            returning n.id into id;
            if id is not null then
                insert into {{.Schema}}.notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                    updated_at, subqueue, sensitive_payload)
                values (enqueue.id, job_tenant, job_channel, job_priority,
                        greatest(due_at, statement_timestamp()) + coalesce(window_us, 0) * interval '1 microsecond',
                        expiry, attempts, flags, statement_timestamp(), job_subqueue, sensitive_body);
                if checked.packed is not null and is_sensitive is not true then
                    perform {{.Schema}}.pack_payload(job_tenant, job_channel, checked.body::json, true);
                end if;
                if fallback is not null then
                    fallback_job := {{.Schema}}.add_fallback(id, fallback_after, fallback ->> 'channel', fallback ->> 'recipient',
                        fallback ->> 'recipient_key', fallback_checked.body::json, fallback_checked.packed, fallback_expiry);
                    if fallback_checked.packed is not null and is_sensitive is not true then
                        perform {{.Schema}}.pack_payload(job_tenant, fallback ->> 'channel', fallback_checked.body::json, true);
                    end if;
                end if;
                if job -> 'replace' = 'true' then
                    perform {{.Schema}}.replace_group(job_tenant, job_group, array_remove(array[id, fallback_job], null));
                end if;
                replayed := false;
                error := null;
                return;
            end if;
        end if;

        select n.id, n.request_fingerprint, n.recipient, n.max_attempts,
               case n.on_ambiguous & 1 when 1 then 'park' else 'retry' end as on_ambiguous
          into existing
          from {{.Schema}}.notifications n
         where n.tenant = job_tenant and n.idempotency_key = job_key;
        -- Mirrors fingerprint.Same.
        if found and (existing.request_fingerprint in ('', fingerprint) or exists (
            select from (values (given), (existing.recipient)) as r(spelling)
             where (r.spelling = given or ({{.Schema}}.clean_recipient(job_channel, r.spelling)).clean in (given, job_recipient))
               and existing.request_fingerprint = {{.Schema}}.job_fingerprint(job || jsonb_build_object(
                       'max_attempts', coalesce((job ->> 'max_attempts')::integer, existing.max_attempts),
                       'on_ambiguous', coalesce(job ->> 'on_ambiguous', existing.on_ambiguous),
                       'given_recipient', r.spelling), checked.canonical, fallback_canonical))) then
            perform pg_logical_emit_message(true, 'notifyq', ''); -- makes the commit wait for synchronous standbys
            id := existing.id;
            replayed := true;
            error := null;
            return;
        elsif found and rejection is null then
            error := 'key_reused';
            detail := 'idempotency_key: belongs to another request';
            return;
        end if;
        detail := coalesce(rejection, time_fault);
        if detail is null and backlog_full and room < 0 then
            error := 'tenant_purging';
            detail := 'tenant: is being purged';
        elsif detail is null and backlog_full then
            error := 'backlog_full';
            detail := 'tenant: has reached its backlog limit';
        elsif detail is null and over_cap then
            error := 'cap_reached';
            detail := 'tenant: has reached its contentBytes cap';
        end if;
        if detail is not null then
            return;
        end if;
    end loop;
    raise exception 'jobs with the same idempotency key were concurrently created and deleted 5 times';
end $$;

---- create above / drop below ----

-- The replaced functions work again only after migrations 015, 032 and 036 have been reapplied.
drop function {{.Schema}}.cap_room;
drop index {{.Schema}}.tenant_limits_copies, {{.Schema}}.contents_tenant, {{.Schema}}.redrives_owner;
delete from {{.Schema}}.tenant_limits where tenant = '';
alter table {{.Schema}}.tenant_usage drop column copies;
alter table {{.Schema}}.tenant_usage_log drop column copies;
alter table {{.Schema}}.quota_reservations drop column copies;
alter table {{.Schema}}.tenant_limits drop column options;
