-- A job can name a user, and its payload can name a template. Workers of earlier releases must not send such a job.

---- step: add user_id and templated ----
-- Such a job has bit 8 in on_ambiguous, because earlier releases copy that column to the queue when they redrive. They take
-- any value from 4 for a packed job, so the value is negative unless the job is packed.
-- Their workers also add digest items to a digest without claiming them. The constraint rejects that, because only this
-- release clears the bit when it sets digest_id.
alter table {{.Schema}}.notifications
    add column if not exists user_id text collate "C",
    add column if not exists templated boolean,
    drop constraint if exists notifications_on_ambiguous,
    add constraint notifications_on_ambiguous check (on_ambiguous <= 15 and (on_ambiguous >= 0 or digest_id is null)) not valid;

---- step: reject claims of such jobs by earlier releases ----
-- Their workers would ignore the user's preferences, or send the template's variables. Only a worker that knows bit 8
-- copies its token to guarded_claim. The rest is as in migration 015.
alter table {{.Schema}}.notification_queue
    add column if not exists guarded_claim uuid,
    drop constraint if exists job_needs_newer_worker,
    add constraint job_needs_newer_worker
        check (on_ambiguous & 6 = 0
            or (status = 0 or claim_token is not distinct from case when on_ambiguous & 8 = 0 then feature_claim else guarded_claim end)
            and (on_ambiguous & 1 = 0 or attempt_count = status or last_error <> 'the claim expired before an outcome was recorded')) not valid;

---- step: add the user to events ----
alter table {{.Schema}}.outbox_events add column if not exists user_id text collate "C";

---- step: add the user to webhook deliveries ----
alter table {{.Schema}}.webhook_deliveries add column if not exists user_id text collate "C";

---- step: add moved_at ----
-- When a worker last gave the job its user's new address.
alter table {{.Schema}}.notifications add column if not exists moved_at timestamptz;

---- step: build notifications_user ----
create index concurrently if not exists notifications_user on {{.Schema}}.notifications (user_id, tenant, id) where user_id is not null;

---- step: build outbox_events_user ----
create index concurrently if not exists outbox_events_user on {{.Schema}}.outbox_events (user_id) where user_id is not null;

---- step: build webhook_deliveries_user ----
create index concurrently if not exists webhook_deliveries_user on {{.Schema}}.webhook_deliveries (user_id) where user_id is not null;

---- step: create job_fingerprint() ----
-- Mirrors fingerprint.Of, given canonical payloads. concat() skips the members that are not set.
create or replace function {{.Schema}}.job_fingerprint(job jsonb, payload text, fallback_payload text) returns bytea
    language plpgsql stable
as $$
declare
    fallback constant jsonb := job -> 'fallback';
    options text;
begin
    if job ?| array['group', 'category', 'time_zone', 'user', 'sensitive', 'fallback', 'digest'] then
        options := concat(
            ',"group":' || {{.Schema}}.quote_text(nullif(job ->> 'group', '')),
            ',"category":' || {{.Schema}}.quote_text(nullif(job ->> 'category', '')),
            ',"timeZone":' || {{.Schema}}.quote_text(nullif(job ->> 'time_zone', '')),
            ',"user":' || {{.Schema}}.quote_text(nullif(job ->> 'user', '')),
            ',"sensitive":' || nullif(job ->> 'sensitive', 'false'),
            ',"replace":' || nullif(job ->> 'replace', 'false'),
            case when job ? 'fallback' then concat(
                ',"fallback":{"after":', coalesce(fallback ->> 'after', '0'), ',"channel":"', fallback ->> 'channel', '"',
                ',"expiresAt":' || (extract(epoch from (fallback ->> 'expires_at')::timestamptz) * 1000000)::bigint,
                ',"payload":', fallback_payload, ',"recipient":', {{.Schema}}.quote_text(fallback ->> 'given_recipient'), '}') end,
            case when job ? 'digest' then concat(
                ',"digest":{"key":', {{.Schema}}.quote_text(coalesce(job #>> '{digest,key}', '')), ',"window":', job #>> '{digest,window}', '}') end);
    end if;
    return sha256(decode('01', 'hex') || convert_to(concat(
        '{"channel":"', job ->> 'channel', '"',
        case when job ->> 'send_at' is null then ',"delay":' || coalesce(job ->> 'delay', '0')::numeric::bigint end,
        ',"expiresAt":' || (extract(epoch from (job ->> 'expires_at')::timestamptz) * 1000000)::bigint,
        ',"maxAttempts":', coalesce(job ->> 'max_attempts', '1000'), ',"onAmbiguous":"', coalesce(job ->> 'on_ambiguous', 'retry'),
        '","payload":', payload, ',"priority":', coalesce(job ->> 'priority', '2'),
        ',"recipient":', {{.Schema}}.quote_text(coalesce(job ->> 'given_recipient', job ->> 'recipient')),
        ',"sendAt":' || (extract(epoch from (job ->> 'send_at')::timestamptz) * 1000000)::bigint, options, '}'), 'UTF8'));
end $$;

---- step: create check_job() ----
-- Validates the arguments of enqueue(), and returns the payload's stored, canonical and packed forms. detail rejects the
-- request; rejection does so unless the request is a replay.
create or replace function {{.Schema}}.check_job(
    job jsonb, inout body text, out canonical text, out packed json, out detail text, out rejection text
)
    language plpgsql
as $$
declare
    -- Control characters, line separators and bidirectional controls.
    controls constant text := '[\u0001-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]';
    -- Only spaces and zero-width characters.
    blank constant text := '^[\u0020\u00a0\u00ad\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200d\u202f\u205f-\u2064\u206a-\u206f'
        || '\u3000\ufeff\ufff9-\ufffb\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0001\U000e0020-\U000e007f]*$';
    job_tenant constant text := coalesce(job ->> 'tenant', '');
    job_key constant text := coalesce(job ->> 'idempotency_key', '');
    job_channel constant text := coalesce(job ->> 'channel', '');
    job_recipient constant text := coalesce(job ->> 'recipient', '');
    given constant text := coalesce(job ->> 'given_recipient', job_recipient);
    job_recipient_key constant text := coalesce(job ->> 'recipient_key', job_recipient);
    job_priority constant integer := coalesce(job ->> 'priority', '2');
    attempts constant integer := coalesce(job ->> 'max_attempts', '1000');
    policy constant text := coalesce(job ->> 'on_ambiguous', 'retry');
    delay_us constant numeric := coalesce(job ->> 'delay', '0');
    send_at constant timestamptz := job ->> 'send_at';
    expiry constant timestamptz := job ->> 'expires_at';
    compact constant boolean := job ? 'compact';
    max_recipient constant integer := case when job_channel not in ('EMAIL', 'SMS') and given ~ '^https?://[!-~]*$' then 2048 else 320 end;
    max_payload integer := 65536;
    needs_packing boolean;
begin
    if octet_length(body) > max_payload then
        max_payload := {{.Schema}}.payload_limit(job_channel);
    end if;
    detail := case
        when octet_length(job_key) > 255 then 'idempotency_key: must be at most 255 bytes'
        when job_key ~ controls then 'idempotency_key: must not contain control characters'
        when job_key ~ blank then 'idempotency_key: must not be empty or blank'
        when job_channel not in ('EMAIL', 'SMS', 'PUSH') and job_channel !~ '^[A-Za-z][A-Za-z0-9_.-]{0,63}$'
            then 'channel: must be 1 to 64 letters, digits, ''_'', ''.'' and ''-'', and start with a letter'
        when octet_length(given) > max_recipient then format('recipient: must be at most %s bytes', max_recipient)
        when given ~ controls then 'recipient: must not contain control characters'
        when given ~ blank then 'recipient: must not be empty or blank'
        when octet_length(job_tenant) > 64 then 'tenant: must be at most 64 bytes'
        when job_tenant ~ controls then 'tenant: must not contain control characters'
        when octet_length(job_recipient_key) > max_recipient then format('recipient_key: must be at most %s bytes', max_recipient)
        when job_recipient_key ~ controls then 'recipient_key: must not contain control characters'
        when job_recipient_key ~ blank then 'recipient_key: must not be empty or blank'
        when not send_at between '0001-01-01 00:00:00.000001+00' and '9999-12-31 23:59:59.999999+00'
            then 'send_at: must be between the years 1 and 9999'
        when not expiry between '0001-01-01 00:00:00.000001+00' and '9999-12-31 23:59:59.999999+00'
            then 'expires_at: must be between the years 1 and 9999'
        when send_at is not null and delay_us <> 0 then 'delay: must not be given together with send_at'
        when delay_us < 0 then 'delay: must not be negative'
        -- enqueue() checks a tenant's horizon, unless the delay could overflow a timestamp.
        when delay_us > case job_tenant when '' then 365 * 86400 * 1000000.0 else 1e17 end then 'delay: must be at most 365 days'
        when job_priority not between 1 and 3 then 'priority: must be low (1), normal (2) or high (3)'
        when attempts not between 1 and 1000 then 'max_attempts: must be between 1 and 1000'
        when policy not in ('retry', 'park') then 'on_ambiguous: must be "retry" or "park"'
        when body is null or body = '' then 'payload: must be a JSON value'
        when octet_length(body) > max_payload * case when compact then 1.5 else 1 end -- jsonb adds at most half
            then format('payload: must be at most %s bytes', max_payload)
    end;
    if detail is not null then
        return;
    end if;
    begin
        canonical := {{.Schema}}.canonical_payload(body::json, 1);
    exception
        when sqlstate 'NQ001' then
            detail := 'payload: ' || sqlerrm;
        when numeric_value_out_of_range then
            detail := 'payload: must not contain numbers outside a double''s range';
        when data_exception or statement_too_complex then
            detail := 'payload: must be valid JSON without U+0000 and lone surrogates';
    end;
    if compact then
        body := canonical;
    end if;
    if octet_length(body) > max_payload then
        detail := format('payload: must be at most %s bytes', max_payload);
    end if;
    if detail is not null then
        return;
    end if;
    needs_packing := octet_length(body) > 65536 or strpos(body, '"$contentRef"') > 0;
    if job ?| array['user', 'group', 'replace', 'category', 'time_zone', 'digest'] then
        detail := case
            when octet_length(job ->> 'user') > 255 then 'user: must be at most 255 bytes'
            when job ->> 'user' ~ controls then 'user: must not contain control characters'
            when nullif(job ->> 'user', '') ~ blank then 'user: must not be empty or blank'
            when job -> 'replace' = 'true' and coalesce(job ->> 'group', '') = '' then 'replace: requires a group'
            when octet_length(job ->> 'group') > 255 then 'group: must be at most 255 bytes'
            when job ->> 'group' ~ controls then 'group: must not contain control characters'
            when nullif(job ->> 'group', '') ~ blank then 'group: must not be empty or blank'
            when nullif(job ->> 'category', '') !~ '^[A-Za-z][A-Za-z0-9_.-]*$' or length(job ->> 'category') > 64
                then 'category: must be 1 to 64 letters, digits, ''_'', ''.'' and ''-'', and start with a letter'
            when not {{.Schema}}.is_time_zone(nullif(job ->> 'time_zone', '')) then 'time_zone: must be an IANA time zone, such as "Europe/Berlin"'
            when not job ? 'digest' then null
            when job ? 'fallback' then 'fallback: cannot be combined with Digest'
            when (job #>> '{digest,window}')::bigint / 1000000 not between 1 and 90 * 86400
                then 'digest.windowSeconds: must be from 1 second to 90 days'
            when job -> 'sensitive' = 'true' then 'digest: cannot be combined with Sensitive'
            when needs_packing then 'payload: must be at most 65536 bytes and reference no content in a digest item'
            when octet_length(job #>> '{digest,key}') > 255 then 'digest.key: must be at most 255 bytes'
            when job #>> '{digest,key}' ~ controls then 'digest.key: must not contain control characters'
        end;
    end if;
    rejection := 'recipient: ' || (job ->> 'recipient_rule');
    if needs_packing and detail is null and rejection is null then
        select * into packed, rejection from {{.Schema}}.pack_payload(job_tenant, job_channel, body::json, false);
    end if;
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
    is_template constant boolean := nullif(body -> '$notifyqTemplate' is not null, false);
    deadline timestamptz;
begin
    update {{.Schema}}.notification_queue q set on_ambiguous = q.on_ambiguous | 2 where q.id = job
    returning q.next_attempt_at, q.subqueue into strict queued;
    update {{.Schema}}.notifications n set on_ambiguous = n.on_ambiguous | 2, fallback_id = new_id where n.id = job
    returning n.* into strict p;

    flags := (p.on_ambiguous & 3) + 4 * (manifest is not null)::integer;
    if p.user_id is not null or is_template then
        flags := flags + case when manifest is null then -8 else 8 end;
    end if;
    queued.subqueue := concat(replace(queued.subqueue, '#~t', ''), case when is_template then '#~t' end); -- see hookMarksSQL in internal/store
    expiry := coalesce(expiry, p.expires_at);
    deadline := least(queued.next_attempt_at + coalesce(nullif(after_us, 0) * interval '1 microsecond', interval '8760 hours'), p.expires_at);
    if p.sensitive then
        stored := {{.Schema}}.sensitive_placeholder(body, manifest);
    else
        body := null;
    end if;

    insert into {{.Schema}}.notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
                priority, scheduled_at, expires_at, max_attempts, on_ambiguous, trace_context, created_at, legacy,
                group_name, category, time_zone, sensitive, fallback_for, fallback_after_us, user_id, templated)
    values (new_id, p.tenant, 'fallback:' || job, decode('00', 'hex'), to_recipient, to_recipient_key, to_channel, stored,
            p.priority, p.scheduled_at, expiry, p.max_attempts, flags, p.trace_context, p.created_at, null,
            p.group_name, p.category, p.time_zone, p.sensitive, job, after_us, p.user_id, is_template);
    insert into {{.Schema}}.notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                updated_at, subqueue, waits_for, sensitive_payload, deadline_at)
    values (new_id, p.tenant, to_channel, p.priority, deadline, expiry, p.max_attempts, flags, p.created_at, queued.subqueue,
            'fallback', body, deadline);
    return new_id;
end $$;

---- step: create fallback_verdict() ----
-- Locks a primary and then its fallback, and returns what the fallback should do. It changes nothing. The verdicts are:
--
--   unused     it must not be sent
--   locked     another transaction holds the primary
--   wait       it is undecided, until the given time if that is set
--   in_flight  the primary is claimed
--   pending    the primary is pending, so the deadline decides
--   needed     the primary has failed, was not delivered, or was replaced by this fallback
create or replace function {{.Schema}}.fallback_verdict(fallback uuid, out verdict text, out until timestamptz, out displaces boolean)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
declare
    moment constant timestamptz := statement_timestamp();
    f record;
    p record;
    live record;
    ended record;
    tried record;
    told record;
    cancelled text;
    started boolean;
    accepted boolean;
    accepted_at timestamptz;
    undelivered_at timestamptz;
    opt_out text;
    rules jsonb;
begin
    select n.fallback_for, n.tenant, n.category, n.expires_at, n.on_ambiguous & 1 = 1 as park into f
      from {{.Schema}}.notifications n where n.id = fallback;
    select q.status, q.cancel_reason, q.expires_at into live
      from {{.Schema}}.notification_queue q where q.id = f.fallback_for for update skip locked;
    select o.status, o.reason, o.error_code, o.finished_at, o.redrive_count into ended
      from {{.Schema}}.notification_outcomes o where o.id = f.fallback_for for update skip locked;
    select n.id, n.withdrawn into p from {{.Schema}}.notifications n where n.id = f.fallback_for;
    -- An expired primary cannot be claimed, and fails with its event.
    displaces := (live.status = 0 and coalesce(live.expires_at > moment, true)) is true;
    if p.id is not null and live.status is null and ended.status is null then
        verdict := 'locked';
        return;
    end if;

    verdict := 'wait';
    select q.cancel_reason into cancelled from {{.Schema}}.notification_queue q where q.id = fallback for update;
    if not found then
        return;
    end if;
    verdict := 'unused';
    if coalesce(cancelled, live.cancel_reason, p.withdrawn) is not null then
        return;
    end if;
    select n.fallback_state is not distinct from 'started' into started from {{.Schema}}.notifications n where n.id = fallback;
    if not started and (p.id is null or ended.status = 5 and ended.reason is distinct from 'suppressed'
                        and (ended.reason = 'unreachable' and ended.error_code in ('no_contact', 'address_changed')) is not true) then
        return;
    end if;

    select bool_or(a.effect = 'sent') as proven, bool_or(a.effect in ('unknown', 'dropped')) as unclear,
           max(a.opt_out) filter (where a.redrive_count = ended.redrive_count) as opt_out
      into tried from {{.Schema}}.notification_attempts a where a.id = f.fallback_for;
    accepted := (ended.status = 2 or tried.proven or f.park and ended.reason = 'ambiguous') is true;
    -- A report that anyone could have forged counts only after the acceptance, when it changes no status. An address is stored
    -- only for a cc or bcc.
    select min(r.received_at) filter (where r.proves) as proven_at, max(r.occurred_at) filter (where r.proves) as last_proof,
           bool_or(r.own and r.kind in ('delivered', 'complained', 'unsubscribed')) as arrived,
           min(r.occurred_at) filter (where r.own and r.kind = 'bounced') as bounced_at,
           min(r.occurred_at) filter (where r.own and r.kind = 'soft_bounced') as soft_bounced_at,
           min(r.occurred_at) filter (where r.own and r.kind = 'dropped') as dropped_at, bool_or(r.own and r.may_be_opt_out) as opted_out
      into told
      from (select r.*, coalesce(r.address, '') = '' as own,
                   r.authenticated and r.kind not in ('accepted', 'dropped', 'stopped', 'restarted') as proves
              from {{.Schema}}.delivery_reports r where r.job_id = f.fallback_for and (r.authenticated or accepted)) r;
    accepted := accepted or (tried.unclear and told.proven_at is not null) is true; -- a proof during a claim is settled later
    accepted_at := case when ended.status = 2 then ended.finished_at else greatest(ended.finished_at, told.proven_at) end;
    if tried.unclear and told.dropped_at < greatest(told.last_proof, case when ended.status = 2 and ended.reason is null then accepted_at end) then
        told.dropped_at := null; -- it was about an earlier attempt
    end if;
    undelivered_at := least(told.bounced_at, case when told.arrived is not true then least(told.soft_bounced_at, told.dropped_at) end);
    opt_out := coalesce(case when ended.status = 5 and ended.reason = 'suppressed' and not started then coalesce(ended.error_code, 'manual') end,
                        tried.opt_out, case when told.opted_out then 'complaint' end);
    if f.category is not null and (accepted or opt_out is not null) then -- mirrors category.Load
        select c.rules into rules from {{.Schema}}.category_policies c
         where c.override in (false, true) and c.tenant in ('', f.tenant) and c.category = f.category and (c.tenant = f.tenant or not c.override)
         order by c.rules @> '{"essential": true}' desc, c.override desc limit 1;
    end if;

    -- Mirrors Suppression.StopsFallback in internal/store.
    if opt_out = 'manual' or opt_out not in ('bounce', 'invalid') and (rules @> '{"essential": true}') is not true then
        return;
    elsif accepted then
        until := accepted_at + case jsonb_typeof(rules -> 'fallbackOnUndeliveredSeconds')
            when 'number' then least((rules -> 'fallbackOnUndeliveredSeconds')::numeric, 1e8) else 0 end * interval '1 second';
        if undelivered_at <= until or started and undelivered_at is not null then
            verdict := case when live.status = 1 then 'in_flight' else 'needed' end;
        elsif told.arrived is not true and moment < least(until, f.expires_at) and until > accepted_at then
            verdict := 'wait';
        end if;
    else
        verdict := case when live.status = 1 then 'in_flight' when live.status = 0 and not started and undelivered_at is null then 'pending' else 'needed' end;
    end if;
    if verdict <> 'unused' and f.expires_at <= moment then
        select 'wait', null into verdict, until;
    end if;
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
    job_user constant text := nullif(job ->> 'user', '');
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
    is_template boolean;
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
    if strpos(checked.canonical, '"$notifyqTemplate":') > 0 then
        is_template := nullif(checked.canonical::json -> '$notifyqTemplate' is not null, false);
    end if;
    -- on_ambiguous: 1 parks, 2 has options, 4 is packed, and 8 or -8 has a user or a template.
    flags := (job @> '{"on_ambiguous": "park"}')::integer
        + 2 * (num_nonnulls(job_group, job_category, job_zone, is_sensitive, window_us, job_user, is_template) > 0)::integer
        + 4 * (checked.packed is not null)::integer;
    if job_user is not null or is_template then
        flags := flags + case when checked.packed is null then -8 else 8 end;
    end if;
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
    if job_user is not null or is_template then -- mirrors hookMarksSQL in internal/store
        job_subqueue := concat(job_subqueue, case when job_user is not null then '#~u' end, case when is_template then '#~t' end);
    end if;

    -- Retention can delete a conflicting job between the insert and the lookup. The inserts use VALUES, because Citus
    -- fails in PL/pgSQL if an INSERT ... SELECT with RETURNING skips a row.
    for round in 1 .. 5 loop
        if rejection is null and time_fault is null and backlog_full is not true and over_cap is not true then
            insert into {{.Schema}}.notifications as n (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel,
                payload, priority, scheduled_at, expires_at, max_attempts, on_ambiguous, created_at, legacy,
                group_name, category, time_zone, sensitive, digest_key, digest_window_us, user_id, templated)
            values ((lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000) || '8000'
                    || right(gen_random_uuid()::text, 12))::uuid,
                    job_tenant, job_key, fingerprint, job_recipient, coalesce(job ->> 'recipient_key', job_recipient), job_channel,
                    stored, job_priority, due_at, expiry, attempts, flags, statement_timestamp(), null,
                    job_group, job_category, job_zone, is_sensitive, nullif(job #>> '{digest,key}', ''), window_us, job_user, is_template)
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

---- step: create schedule_json() ----
-- Schedules a notification from the body of POST /notifications. To add a field, list it here, validate it in check_job(),
-- add it to job_fingerprint() and store it in enqueue().
create or replace function {{.Schema}}.schedule_json(request jsonb)
    returns table (id uuid, replayed boolean, error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
declare
    -- Each member's name in enqueue(), and its kind in request_member().
    members constant jsonb := '{
        "idempotencyKey": ["idempotency_key", "text"],
        "recipient":      ["recipient", "text"],
        "channel":        ["channel", "name"],
        "payload":        ["payload"],
        "priority":       ["priority", "priority"],
        "sendAt":         ["send_at", "time"],
        "delaySeconds":   ["delay", "seconds"],
        "expiresAt":      ["expires_at", "time"],
        "maxAttempts":    ["max_attempts", "integer"],
        "onAmbiguous":    ["on_ambiguous", "keyword"],
        "group":          ["group", "text"],
        "replace":        ["replace", "boolean"],
        "category":       ["category", "text"],
        "timeZone":       ["time_zone", "text"],
        "sensitive":      ["sensitive", "boolean"],
        "fallback":       ["fallback"],
        "digest":         ["digest"],
        "user":           ["user", "text"],
        "tenant":         ["tenant", "text"],
        "recipientKey":   ["recipient_key", "text"]
    }';
    fallback_members constant jsonb := '{
        "afterSeconds": ["after", "seconds"],
        "recipient":    ["recipient", "text"],
        "channel":      ["channel", "name"],
        "payload":      ["payload"],
        "expiresAt":    ["expires_at", "time"],
        "recipientKey": ["recipient_key", "text"]
    }';
    digest_members constant jsonb := '{"key": ["key", "text"], "windowSeconds": ["window", "seconds"]}';
    decoded record := {{.Schema}}.decode_request('request', request, members, '{idempotencyKey,recipient,channel,payload}');
    job jsonb := decoded.job || '{"compact": true}';
    field text;
begin
    if decoded.detail is null and request -> 'fallback' <> 'null' then
        decoded := {{.Schema}}.decode_request('fallback', request -> 'fallback', fallback_members, '{recipient,channel,payload}');
        job := job || jsonb_build_object('fallback', decoded.job);
    end if;
    if decoded.detail is null and request -> 'digest' <> 'null' then
        decoded := {{.Schema}}.decode_request('digest', request -> 'digest', digest_members, '{windowSeconds}');
        job := job || jsonb_build_object('digest', decoded.job);
    end if;
    detail := coalesce(decoded.detail, case when job ?& array['send_at', 'delay'] then 'delaySeconds: must not be combined with sendAt' end);
    if detail is not null then
        error := 'invalid';
        return next;
        return;
    end if;

    job := {{.Schema}}.resolve_recipient(job, job ->> 'tenant', job ->> 'idempotency_key');
    if job ? 'fallback' then
        job := jsonb_set(job, '{fallback}', {{.Schema}}.resolve_recipient(job -> 'fallback', job ->> 'tenant', job ->> 'idempotency_key'));
    end if;
    select * into id, replayed, error, detail
      from {{.Schema}}.enqueue(job, (request -> 'payload')::text, (request #> '{fallback,payload}')::text);
    if detail is not null then
        field := substring(detail from '([^.:]+):');
        detail := coalesce((select regexp_replace(detail, field || ':', m.key || ':') from jsonb_each(members) m
                             where m.value ->> 0 = field), detail);
    end if;
    return next;
end $$;

---- step: create change_tenant_key() ----
-- The only way for the service's role to change API keys, and only after the operator has granted it. It touches no key for
-- all tenants, takes no name that such a key ever had, and never stores the scope tenants. Every change is audited.
--
-- action is create, rotate, revoke or revoke_all. duration_us is the lifetime of a created key, with 0 for no expiry, or the
-- grace period of a rotation. result is done, taken, missing, full or purging.
create or replace function {{.Schema}}.change_tenant_key(
    action text, of_tenant text, named text, new_hash bytea, new_scopes text[], duration_us bigint, by_actor text, for_reason text,
    out result text, out changed integer, out key_scopes text[], out created timestamptz, out expires timestamptz)
    language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    allowed constant text[] := array['schedule', 'read', 'reveal', 'operate', 'users'];
    moment timestamptz;
    ends timestamptz;
    lifetime interval;
    audited text := action || '_key';
begin
    -- A dump that is restored without privileges lets everybody execute every function.
    if has_function_privilege('public', '{{.Schema}}.change_tenant_key'::regproc::oid, 'execute') then
        raise insufficient_privilege using message = 'change_tenant_key must not be executable by PUBLIC';
    elsif (action in ('create', 'rotate', 'revoke', 'revoke_all')) is not true then
        raise invalid_parameter_value using message = 'action must be create, rotate, revoke or revoke_all';
    elsif (of_tenant <> '*' and octet_length(of_tenant) between 1 and 64 and of_tenant !~ '[[:cntrl:]]') is not true then
        raise invalid_parameter_value using message = 'of_tenant must name one tenant';
    elsif action <> 'revoke_all' and (named collate "C" ~ '^[a-z0-9][a-z0-9._-]{0,63}$' and named <> 'anonymous') is not true then
        raise invalid_parameter_value using message = 'named must be a valid key name';
    elsif action = 'create' and (cardinality(new_scopes) > 0 and new_scopes <@ allowed) is not true then
        raise invalid_parameter_value using message = 'new_scopes must be one or more of schedule, read, reveal, operate and users';
    elsif action in ('create', 'rotate') and (octet_length(new_hash) = 32 and duration_us between 0 and 315360000000000) is not true then
        raise invalid_parameter_value using message = 'new_hash must have 32 bytes, and duration_us must be from 0 to 3650 days';
    end if;

    lock table {{.Schema}}.api_keys in share row exclusive mode; -- as in a rotation by the owner; readers are not blocked
    moment := clock_timestamp();
    ends := moment + duration_us * interval '1 microsecond';
    changed := 0;

    if action = 'create' then
        if exists (select from {{.Schema}}.tenant_purges p where p.tenant = of_tenant and p.finished_at is null) then
            result := 'purging'; -- the key would outlive the purge, which revokes keys only at its start
            return;
        elsif exists (select from {{.Schema}}.api_keys k where k.tenant = '*' and k.name = named)
           or exists (select from {{.Schema}}.api_keys k where k.name = named and k.replaced_at is null and k.revoked_at is null) then
            result := 'taken';
            return;
        elsif (select count(*) from {{.Schema}}.api_keys k where k.tenant = of_tenant and k.replaced_at is null and k.revoked_at is null) >= 100 then
            result := 'full';
            return;
        end if;
        key_scopes := new_scopes;
        expires := case when duration_us > 0 then ends end;
    elsif action = 'rotate' then
        select k.scopes, case when isfinite(k.expires_at) and isfinite(k.created_at) then k.expires_at - k.created_at end
          into key_scopes, lifetime
          from {{.Schema}}.api_keys k where k.tenant = of_tenant and k.name = named and k.replaced_at is null and k.revoked_at is null;
        if not found then
            result := 'missing';
            return;
        end if;
        update {{.Schema}}.api_keys k set replaced_at = coalesce(k.replaced_at, moment), expires_at = least(k.expires_at, ends)
         where k.tenant = of_tenant and k.name = named and k.revoked_at is null and (k.replaced_at is null or k.expires_at > moment);
        expires := moment + lifetime;
    else
        update {{.Schema}}.api_keys k set revoked_at = moment
         where k.tenant = of_tenant and (action = 'revoke_all' or k.name = named)
           and k.revoked_at is null and (k.replaced_at is null or k.expires_at > moment);
        get diagnostics changed = row_count;
        if changed = 0 then
            result := 'missing';
            return;
        end if;
    end if;

    if action in ('create', 'rotate') then
        key_scopes := array(select s from unnest(allowed) s where s = any(key_scopes));
        insert into {{.Schema}}.api_keys (hash, name, tenant, scopes, created_at, expires_at)
        values (new_hash, named, of_tenant, key_scopes, moment, expires);
        created := moment;
        changed := 1;
    end if;
    if action = 'revoke_all' then -- Citus cannot evaluate a simple CASE in VALUES
        audited := 'revoke_key';
        named := null;
    end if;
    insert into {{.Schema}}.operations (id, what, tenant, key_name, actor, reason, affected) overriding system value
    values (((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + (pg_current_xact_id()::text::bigint & 2047),
            audited, of_tenant, named, by_actor, for_reason, changed);
    result := 'done';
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
    elsif t <> '' then
        if exists (select from {{.Schema}}.tenant_purges p where p.tenant = t and p.finished_at is null) then
            raise sqlstate 'NQ003' using message = 'tenant: is being purged';
        end if;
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

---- create above / drop below ----

-- The replaced functions work again only after their earlier migrations have been reapplied.
alter table {{.Schema}}.outbox_events drop column user_id;
alter table {{.Schema}}.webhook_deliveries drop column user_id;
alter table {{.Schema}}.notification_queue
    drop constraint job_needs_newer_worker,
    drop column guarded_claim,
    add constraint job_needs_newer_worker
        check (on_ambiguous < 2 or (status = 0 or feature_claim is not distinct from claim_token)
            and (on_ambiguous & 1 = 0 or attempt_count = status or last_error <> 'the claim expired before an outcome was recorded')) not valid;
alter table {{.Schema}}.notifications
    drop column user_id,
    drop column templated,
    drop column moved_at,
    drop constraint notifications_on_ambiguous,
    add constraint notifications_on_ambiguous check (on_ambiguous between 0 and 7) not valid;
