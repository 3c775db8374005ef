-- Sensitive payloads and fallbacks.

---- step: add sensitive_payload ----
-- Every way of ending a job deletes its queue row, in any release, and so erases this payload.
alter table {{.Schema}}.notification_queue add column if not exists sensitive_payload json;

---- step: add fallback columns ----
-- fallback_id is set on the primary and fallback_for on the fallback. fallback_state is 'overdue' on both if the primary
-- was in flight at the deadline, and 'started' once the fallback has taken its place.
alter table {{.Schema}}.notifications
    add column if not exists fallback_id uuid,
    add column if not exists fallback_for uuid,
    add column if not exists fallback_state text collate "C";

---- step: create sensitive_placeholder() ----
-- The payload column of a sensitive job. A packed job keeps a manifest with only its size and references, like
-- Manifest.WithoutTexts.
create or replace function {{.Schema}}.sensitive_placeholder(body json, manifest json) returns json
    language plpgsql stable set search_path = pg_catalog, pg_temp
as $$
declare
    hashes text[];
begin
    if manifest is null then
        return 'null';
    end if;
    hashes := coalesce(({{.Schema}}.payload_references(body::text)).hashes, '{}');
    return json_build_object('bytes', manifest -> 'bytes', 'contents', hashes, 'texts', array_fill(''::text, array[cardinality(hashes) + 1]));
end $$;

---- step: create add_fallback() ----
-- Stores the validated fallback of a job that this transaction has inserted. The fallback is due at its deadline. Its ID
-- follows the primary's, so statements that lock in ID order take the primary first. Its fingerprint matches no request.
create or replace function {{.Schema}}.add_fallback(
    job uuid, after_us bigint, to_channel text, to_recipient text, to_recipient_key text, body json, manifest json, expiry timestamptz
) returns uuid
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off
as $$
declare
    new_id constant uuid := left(job::text, 24) || lpad(to_hex(('x' || right(job::text, 12))::bit(48)::bigint + 1), 12, '0');
    p record;
    queued record;
    flags smallint;
    stored json := coalesce(manifest, body);
    deadline timestamptz;
begin
    update {{.Schema}}.notification_queue q set on_ambiguous = q.on_ambiguous | 2 where q.id = job
    returning q.next_attempt_at, q.subqueue into strict queued;
    update {{.Schema}}.notifications n set on_ambiguous = n.on_ambiguous | 2, fallback_id = new_id where n.id = job
    returning n.* into strict p;

    flags := (p.on_ambiguous & 3) + 4 * (manifest is not null)::integer;
    expiry := coalesce(expiry, p.expires_at);
    deadline := least(queued.next_attempt_at + coalesce(nullif(after_us, 0) * interval '1 microsecond', interval '8760 hours'), p.expires_at);
    if p.sensitive then
        stored := {{.Schema}}.sensitive_placeholder(body, manifest);
    else
        body := null;
    end if;

    insert into {{.Schema}}.notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
                priority, scheduled_at, expires_at, max_attempts, on_ambiguous, trace_context, created_at, legacy,
                group_name, category, time_zone, sensitive, fallback_for)
    values (new_id, p.tenant, 'fallback:' || job, decode('00', 'hex'), to_recipient, to_recipient_key, to_channel, stored,
            p.priority, p.scheduled_at, expiry, p.max_attempts, flags, p.trace_context, p.created_at, null,
            p.group_name, p.category, p.time_zone, p.sensitive, job);
    insert into {{.Schema}}.notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                updated_at, subqueue, waits_for, sensitive_payload)
    values (new_id, p.tenant, to_channel, p.priority, deadline, expiry, p.max_attempts, flags, p.created_at, queued.subqueue, 'fallback', body);
    return new_id;
end $$;

---- step: create settle_fallbacks() ----
-- Decides between fallbacks and their primaries, under each primary's row lock. It is called by a transaction that has
-- changed the primaries, or with due by a worker that has claimed the fallbacks. A primary that another transaction has
-- locked stays undecided.
create or replace function {{.Schema}}.settle_fallbacks(fallbacks uuid[], due boolean) returns void
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
declare
    moment constant timestamptz := statement_timestamp();
    f record;
    live record;
    ended record;
    decided text;
    unused uuid[] := '{}';
    superseded uuid[] := '{}';
    ready uuid[] := '{}';
begin
    for f in select n.id, n.fallback_for, n.expires_at, n.on_ambiguous & 1 = 1 as park
               from {{.Schema}}.notifications n where n.id = any(fallbacks) order by n.id loop
        select q.status, q.cancel_reason, q.expires_at into live
          from {{.Schema}}.notification_queue q where q.id = f.fallback_for for update skip locked;
        select o.status, o.reason, (o.reason = 'suppressed' and o.error_code in ('bounce', 'invalid')) is true as dead_address into ended
          from {{.Schema}}.notification_outcomes o where o.id = f.fallback_for for update skip locked;
        if live.status is null and ended.status is null then
            perform 1 from {{.Schema}}.notifications n where n.id = f.fallback_for;
            continue when found;
            ended.status := 5; -- retention deletes a primary early only if it was sent
        end if;

        perform 1 from {{.Schema}}.notification_queue q where q.id = f.id and q.cancel_reason is null for update;
        continue when not found;
        select n.fallback_state into decided from {{.Schema}}.notifications n where n.id = f.id;
        continue when decided = 'started';

        if (ended.status in (2, 5) and ended.dead_address is not true) or live.cancel_reason is not null
           or (f.park and ended.reason = 'ambiguous') then
            unused := unused || f.id;
        elsif f.expires_at <= moment then
            continue;
        elsif live.status = 1 then
            if due and decided is null then
                update {{.Schema}}.notifications n set fallback_state = 'overdue' where n.id in (f.fallback_for, f.id);
            end if;
        elsif due or decided = 'overdue' then
            update {{.Schema}}.notifications n set fallback_state = 'started' where n.id in (f.fallback_for, f.id);
            delete from {{.Schema}}.category_usage u where u.job_id = f.fallback_for; -- the pair counts once against a limit
            ready := ready || f.id;
            if coalesce(live.expires_at > moment, true) then -- an expired primary cannot be claimed, and fails with its event
                superseded := superseded || f.fallback_for;
            end if;
        elsif ended.status is not null then
            ready := ready || f.id;
        end if;
    end loop;

    perform {{.Schema}}.cancel_jobs(unused, 'fallback_unused') where unused <> '{}';
    perform {{.Schema}}.cancel_jobs(superseded, 'fallback_started') where superseded <> '{}';
    update {{.Schema}}.notification_queue q set next_attempt_at = least(q.next_attempt_at, moment), updated_at = moment, waits_for = null
     where q.id = any(ready) and q.waits_for = 'fallback';
end $$;

---- create above / drop below ----

drop function {{.Schema}}.settle_fallbacks, {{.Schema}}.add_fallback, {{.Schema}}.sensitive_placeholder;
alter table {{.Schema}}.notifications drop column fallback_id, drop column fallback_for, drop column fallback_state;
alter table {{.Schema}}.notification_queue drop column sensitive_payload;
