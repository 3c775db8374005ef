-- Scheduling
--
-- schedule_json() and schedule() raise a refusal, because a trigger that ignored the result would commit its change without the
-- job. Their try_ forms return it, so the transaction stays usable. Helpers without settings of their own inherit those of the
-- try_ forms.


-- Schedules a notification from the body of POST /notifications. To add a field, list it here, validate it in check_job(),
-- add it to job_fingerprint() and store it in enqueue().
create or replace function {{.Schema}}.try_schedule_json(request jsonb)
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
    decoded record := {{.Schema}}.decode_request('request', request, members, '{idempotencyKey,recipient,channel,payload}'::text[]);
    job jsonb := decoded.job || '{"compact": true}';
    field text;
    payload jsonb;
    payload_channel text;
    least_bytes integer;
    measured record;
    max_payload integer;
begin
    if decoded.detail is null and request -> 'fallback' <> 'null' then
        decoded := {{.Schema}}.decode_request('fallback', request -> 'fallback', fallback_members, '{recipient,channel,payload}'::text[]);
        job := job || jsonb_build_object('fallback', decoded.job);
    end if;
    if decoded.detail is null and request -> 'digest' <> 'null' then
        decoded := {{.Schema}}.decode_request('digest', request -> 'digest', digest_members, '{windowSeconds}'::text[]);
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

    -- check_job() has the same rules, but needs the payload's text, which long numbers could make huge.
    foreach field in array array['payload', 'fallback.payload'] loop
        payload := request #> string_to_array(field, '.');
        continue when payload is null;

        -- jsonb is at most six times as large as compact text, as for [1,1,1].
        least_bytes := (pg_column_size(payload) - 8) / 6;
        payload_channel := case field when 'payload' then job ->> 'channel' else job #>> '{fallback,channel}' end;
        max_payload := 65536;
        if least_bytes > max_payload then
            max_payload := {{.Schema}}.payload_limit(payload_channel);
        end if;
        if least_bytes > max_payload then
            detail := format('%s: must be at most %s bytes', field, max_payload);
        else
            measured := {{.Schema}}.measure_json(payload, 64);
            if measured.digits > max_payload then
                max_payload := {{.Schema}}.payload_limit(payload_channel);
            end if;
            detail := field || case
                when measured.too_deep then ': must be nested at most 64 deep'
                when measured.digits > max_payload then format(': must be at most %s bytes', max_payload)
                when measured.largest >= 2::numeric ^ 1024 - 2::numeric ^ 970 then ': must not contain numbers outside a double''s range'
            end;
        end if;
        if detail is not null then
            error := 'invalid';
            return next;
            return;
        end if;
    end loop;

    select * into id, replayed, error, detail
      from {{.Schema}}.enqueue(job, (request -> 'payload')::text, (request #> '{fallback,payload}')::text);
    if detail is not null then
        field := substring(detail from '([^.:]+):');
        detail := coalesce((select regexp_replace(detail, field || ':', m.key || ':') from jsonb_each(members) m
                             where m.value ->> 0 = field), detail);
    end if;
    return next;
end $$;


-- Like try_schedule_json(), but raises a refusal. A shared function for the SQLSTATEs would need grants of its own.
create or replace function {{.Schema}}.schedule_json(request jsonb)
    returns table (id uuid, replayed boolean, error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    select * into id, replayed, error, detail from {{.Schema}}.try_schedule_json(request);
    if error is not null then
        raise using message = detail, errcode = case error
            when 'invalid' then '22023'
            when 'cap_reached' then 'NQ002'
            when 'tenant_purging' then 'NQ003'
            when 'tenant_moved' then 'NQ004'
            when 'key_reused' then 'NQ005'
            when 'backlog_full' then 'NQ006'
        end;
    end if;
    return next;
end $$;


-- Schedules a notification from positional arguments. It rejects a recipient that is not normalized, whose fingerprint would
-- differ from the library's. recipient_key is the result of the application's ClientConfig.RecipientKey, if it has one.
create or replace function {{.Schema}}.try_schedule(
    idempotency_key text, recipient text, channel text, payload text,
    send_at timestamptz default null, delay interval default null, expires_at timestamptz default null,
    priority integer default null, max_attempts integer default null, on_ambiguous text default null,
    tenant text default null, recipient_key text default null
) returns table (id uuid, replayed boolean, error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
begin
    if recipient_key is null and recipient like '%>' and octet_length(recipient) <= 320 then
        recipient_key := ({{.Schema}}.parse_recipient('', recipient)).address;
    end if;
    return query select * from {{.Schema}}.enqueue(jsonb_build_object(
        'idempotency_key', idempotency_key, 'recipient', recipient, 'channel', channel, 'send_at', send_at,
        'delay', extract(epoch from delay) * 1000000, 'expires_at', expires_at, 'priority', priority, 'max_attempts', max_attempts,
        'on_ambiguous', on_ambiguous, 'tenant', tenant, 'recipient_key', recipient_key,
        'recipient_rule', case
            when recipient !~ '^[!-~]+$' or channel = 'SMS' and recipient !~ '^[+0-9]+$' or channel = 'EMAIL' and recipient ~ '^@|@$'
            then 'must be in its normal form, of printable ASCII without blanks, and of digits and + for SMS' end), payload, null);
end $$;


-- Like try_schedule(), but raises a refusal. The signature is frozen, because older releases grant it by name.
create or replace function {{.Schema}}.schedule(
    idempotency_key text, recipient text, channel text, payload text,
    send_at timestamptz default null, delay interval default null, expires_at timestamptz default null,
    priority integer default null, max_attempts integer default null, on_ambiguous text default null,
    tenant text default null, recipient_key text default null
) returns table (id uuid, replayed boolean, error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    select * into id, replayed, error, detail
      from {{.Schema}}.try_schedule(idempotency_key, recipient, channel, payload, send_at, delay, expires_at, priority, max_attempts,
                                    on_ambiguous, tenant, recipient_key);
    if error is not null then
        raise using message = detail, errcode = case error
            when 'invalid' then '22023'
            when 'cap_reached' then 'NQ002'
            when 'tenant_purging' then 'NQ003'
            when 'tenant_moved' then 'NQ004'
            when 'key_reused' then 'NQ005'
            when 'backlog_full' then 'NQ006'
        end;
    end if;
    return next;
end $$;


-- Like Client.WakeTx: workers and relays look for due work when the transaction commits.
create or replace function {{.Schema}}.wake() returns void
    language sql set search_path = pg_catalog, pg_temp
as $$
    select pg_notify('notifyq_events', n.nspname || ' events') from pg_namespace n where n.oid = '{{.Schema}}'::regnamespace;
    select pg_notify('notifyq', n.nspname || ' jobs') from pg_namespace n where n.oid = '{{.Schema}}'::regnamespace
$$;


-- Validates and stores a job, as ScheduleTx does. job has the fields listed in try_schedule_json(), with durations in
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
    -- The next declarations convert members to text, so they must not see long numbers. measure_json() explains the sum.
    has_long_numbers constant boolean := (
        select sum(scale(n::numeric) + 4 * ('x' || encode(substr(numeric_send(greatest(abs(n::numeric), 1)), 3, 2), 'hex'))::bit(16)::integer) > 65536
          from jsonb_array_elements(jsonb_path_query_array(enqueue.job, 'strict $.** ? (@.type() == "number")')) n);
    job constant jsonb := case when has_long_numbers then '{}' else enqueue.job end;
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
    -- Replacements, cancellations and digests go by the order of calls, also within one statement.
    created constant timestamptz := case when job_group is null and window_us is null then statement_timestamp() else clock_timestamp() end;
    now_us constant bigint := extract(epoch from created) * 1000000;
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
    detail := case when has_long_numbers then 'job: must have at most 65536 digits in its numbers' else checked.detail end;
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

    -- A role needs no access to the categories to schedule a job.
    if job_category is not null and is_sensitive is not true and has_column_privilege('{{.Schema}}.user_categories', 'name', 'select')
        and has_column_privilege('{{.Schema}}.user_categories', 'definition', 'select') then
        if exists (select from {{.Schema}}.user_categories c
                    where lower(c.name collate "C") = lower(job_category collate "C") and c.definition ->> 'Sensitive' = 'true') then
            rejection := coalesce(rejection, 'sensitive: must be true, because the category is declared as sensitive');
        end if;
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
    -- A delay counts from the creation. The checks above do not, so that a slow statement causes no refusal.
    if created <> statement_timestamp() and job ->> 'send_at' is null then
        due_at := least(created + coalesce(job ->> 'delay', '0')::numeric::bigint * interval '1 microsecond', expiry - interval '1 microsecond');
    end if;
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
                    stored, job_priority, due_at, expiry, attempts, flags, created, null,
                    job_group, job_category, job_zone, is_sensitive, nullif(job #>> '{digest,key}', ''), window_us, job_user, is_template)
            on conflict (tenant, idempotency_key) do nothing
            returning n.id into id;
            if id is not null then
                insert into {{.Schema}}.notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                    updated_at, subqueue, sensitive_payload)
                values (enqueue.id, job_tenant, job_channel, job_priority,
                        greatest(due_at, created) + coalesce(window_us, 0) * interval '1 microsecond',
                        expiry, attempts, flags, created, job_subqueue, sensitive_body);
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
        if detail is null and backlog_full and room = -2 then
            error := 'tenant_moved';
            detail := 'tenant: has moved to another database';
        elsif detail is null and backlog_full and room < 0 then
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
        when octet_length(body) <= max_payload then null
        when not compact or octet_length(body) > max_payload * 1.5 -- jsonb adds blanks, but at most half
            or octet_length(replace(body, ' ', '')) > max_payload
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


-- Mirrors timing.Zone without pg_timezone_names, which reads every zone file. The timezone setting returns a zone's exact
-- spelling. It also accepts POSIX rules such as UTC+3, which always have a digit.
create or replace function {{.Schema}}.is_time_zone(zone_name text) returns boolean
    language plpgsql strict set timezone = 'UTC'
as $$
begin
    if zone_name !~ '^([A-Z][A-Za-z_-]*(/[A-Z][A-Za-z_-]*)*|Etc/GMT[+-]?[0-9]+|GMT[+-]?0|EST5EDT|CST6CDT|MST7MDT|PST8PDT)$'
        or length(zone_name) > 62 then
        return false;
    end if;
    return set_config('timezone', zone_name, true) = zone_name;
exception when invalid_parameter_value then
    return false;
end $$;
