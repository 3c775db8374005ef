-- JSON numbers such as 1e131071 are refused before they are converted to text. change_tenant_key() works beside an overload.

---- step: create publish() ----
-- Writes an application event, as PublishTx does. internal/wire/eventheader explains the rules for headers, and
-- internal/store/publish.go explains seq. body is text, because a conversion to bytea would unescape the backslashes of JSON.
create or replace function {{.Schema}}.publish(
    topic text, body text default null, key text default null, headers jsonb default null, ordered boolean default null,
    tenant text default null, id uuid default null, binary_body bytea default null
) returns uuid
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
    set enable_seqscan = off set enable_bitmapscan = off
as $$
declare
    -- Variables would otherwise inherit the collation of the arguments, which may not support patterns.
    event_topic constant text collate "C" := coalesce(topic, '');
    event_key constant text collate "C" := coalesce(key, '');
    event_tenant constant text collate "C" := nullif(tenant collate "C", '');
    event_body constant bytea := coalesce(convert_to(body, 'UTF8'), binary_body, '');
    event_headers jsonb := nullif(headers, 'null');
    -- These two are as in check_job().
    controls constant text collate "C" := '[\u0001-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]';
    blank constant text collate "C" :=
        '^[\u0020\u00a0\u00ad\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200d\u202f\u205f-\u2064\u206a-\u206f'
        || '\u3000\ufeff\ufff9-\ufffb\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0001\U000e0020-\U000e007f]*$';
    reserved constant text[] collate "C" := '{
        notifyq-*, webhook-*, x-webhook-*, svix-*, user-agent,
        accept-encoding, authorization, connection, content-length, cookie, expect, forwarded, host, http2-settings,
        keep-alive, proxy, proxy-*, te, trailer, transfer-encoding, upgrade, x-forwarded-*, x-http-method*,
        x-method-override, x-original-url, x-real-ip, x-rewrite-url,
        nats-*, kv-operation,
        bcc, cc, x-acquired-count, x-death, x-deduplication-header, x-delay, x-delivery-count, x-first-death-*,
        x-last-death-*, x-mqtt-*, x-opt-*, x-received-from, x-shovelled*, x-stream-filter-value, x-stream-offset}';
    too_long constant text := 'headers: must have at most 8192 bytes of names and values in total';
    moment constant timestamptz := statement_timestamp();
    now_us constant bigint := extract(epoch from moment) * 1000000;
    event_id uuid := nullif(id, '00000000-0000-0000-0000-000000000000');
    due_at timestamptz := moment;
    event_order_key uuid;
    event_seq bigint;
    last_seq bigint;
    detail text;
begin
    detail := case
        when event_topic in ('notification.sent', 'notification.failed', 'notification.dead_lettered')
            then 'topic: must not be a topic reserved by notifyq'
        when octet_length(event_topic) > 255 then 'topic: must be at most 255 bytes'
        when event_topic ~ controls then 'topic: must not contain control characters'
        when event_topic ~ blank then 'topic: must not be empty or blank'
        when octet_length(event_key) > 255 then 'key: must be at most 255 bytes'
        when event_key ~ controls then 'key: must not contain control characters'
        when ordered and event_key = '' then 'key: must not be empty for an ordered event'
        when body is not null and binary_body is not null then 'binary_body: must not be combined with body'
        when octet_length(event_body) not between 1 and 1048576 then 'body: must be 1 byte to 1 MiB'
        when substr(event_id::text, 15, 1) = '8' then 'id: must not be a version 8 UUID, which is reserved for notifyq events'
        when octet_length(event_tenant) > 64 then 'tenant: must be at most 64 bytes'
        when event_tenant ~ controls then 'tenant: must not contain control characters'
        when jsonb_typeof(event_headers) <> 'object' or event_headers @? 'strict $.* ? (@.type() == "object" || @.type() == "array")'
            then 'headers: must be a JSON object whose values are strings, numbers, Booleans or null'
    end;

    -- jsonb stores 1e131071 in a few bytes, but its text has 131,072 digits. The sum is a lower bound that needs no text: the
    -- decimals, and the groups of four digits that follow the first. Bytes 3 and 4 of a number's binary form count those groups.
    if detail is null and event_headers is not null then
        select case when count(*) > 32 then 'headers: must have at most 32 entries'
                    when sum(scale(h.n) + 4 * ('x' || encode(substr(numeric_send(greatest(abs(h.n), 1)), 3, 2), 'hex'))::bit(16)::integer) > 8192
                        then too_long end
          into detail
          from (select case jsonb_typeof(j.value) when 'number' then j.value::numeric end as n
                  from jsonb_each(event_headers) j
                 where j.value <> 'null'
                   and not (j.key = 'traceparent' and j.value @? '$ ? (@ like_regex "^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$")')) h;
    end if;

    -- A trigger passes columns as they are, and one that is null must not abort its transaction.
    if detail is null and event_headers is not null then
        select jsonb_object_agg(h.key, h.value) into event_headers from jsonb_each_text(event_headers) h where h.value is not null;
    end if;

    if detail is null and event_headers is not null then
        select case when sum(octet_length(h.key) + octet_length(h.value)) > 8192 then too_long end into detail
          from jsonb_each_text(event_headers) h
         where not (h.key = 'traceparent' and h.value ~ '^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$');
    end if;

    if detail is null and event_headers is not null then
        select 'headers: ' || r.rule into detail
          from (select h.name, case
                    when h.name !~ '^[A-Za-z0-9_.-]+$' or octet_length(h.name) > 128
                        then 'must have names of 1 to 128 letters, digits, ''_'', ''.'' and ''-'''
                    when h.pattern is not null then 'must not have the reserved name ' || h.pattern
                    when h.value ~ '[^ -~]|^ | $' then 'must have values of printable ASCII without surrounding spaces'
                    when lower(h.name) = 'content-type' and octet_length(h.value) not between 1 and 255
                        then 'must have a Content-Type of 1 to 255 bytes, or none'
                    when row_number() over (partition by lower(h.name) order by h.name) > 1
                        then 'must not have names that differ only in case'
                    end as rule
                  from (select j.key collate "C" as name, j.value,
                               (select p from unnest(reserved) p
                                 where replace(lower(j.key collate "C"), '_', '-') like replace(p, '*', '%') limit 1) as pattern
                          from jsonb_each_text(event_headers) j) h) r
         where r.rule is not null
         order by r.name limit 1;
    end if;

    if detail is not null then
        raise invalid_parameter_value using message = detail;
    end if;

    event_id := coalesce(event_id, (lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000)
                                    || right(gen_random_uuid()::text, 17))::uuid);

    if ordered then
        due_at := 'infinity';
        event_order_key := encode(substr(sha256(
            convert_to(coalesce(event_tenant, ''), 'UTF8') || '\x00'::bytea || convert_to(event_key, 'UTF8')), 1, 16), 'hex');

        event_seq := (extract(epoch from clock_timestamp()) * 1000000)::bigint << 10;
        if current_setting('transaction_isolation') <> 'serializable' then
            select e.seq into last_seq from {{.Schema}}.outbox_events e
             where e.order_key = event_order_key and e.seq >= event_seq and e.published_at is null
             order by e.seq desc limit 1;
            event_seq := greatest(event_seq, last_seq + 1);
        end if;

        insert into {{.Schema}}.outbox_signals (created_at, event_id, order_key) values (moment, event_id, event_order_key);
    end if;

    insert into {{.Schema}}.outbox_events (id, topic, key, body, tenant, headers, order_key, seq, next_attempt_at)
    values (event_id, event_topic, event_key, event_body, event_tenant, event_headers, event_order_key, event_seq, due_at);
    return event_id;
end $$;

---- step: create request_member() ----
-- Decodes a member as the HTTP API does, or returns the violated rule.
create or replace function {{.Schema}}.request_member(kind text, member jsonb, out decoded jsonb, out rule text)
    language plpgsql stable
as $$
declare
    -- Other values are not converted to text, because that of 1e131071 has 131,072 digits.
    word constant text collate "C" := regexp_replace(case jsonb_typeof(member) when 'string' then member #>> '{}' end,
        format('^%1$s|%1$s$', e'[\\t-\\r \\u0085\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000]+'), '', 'g');
    parts text[];
begin
    if kind in ('integer', 'seconds') then
        if jsonb_typeof(member) = 'string' then
            rule := 'must be a whole number, without quotes';
        elsif jsonb_typeof(member) <> 'number' then
            rule := 'must be a whole number';
        elsif min_scale(member::numeric) > 0 then
            rule := 'must be a whole number';
        else -- clamped, so that check_job() reports the field's own range
            decoded := greatest(least(member::numeric, 1e9), -1)::bigint * case kind when 'seconds' then 1000000 else 1 end;
        end if;
    elsif kind = 'time' then
        parts := regexp_match(word, '^([0-9]{4}-[0-9]{2}-[0-9]{2})[Tt ]((?:[01][0-9]|2[0-3]):[0-5][0-9])'
            || '(?::([0-5][0-9](?:[.,][0-9]{1,9})?))? ?(?:Z|z|UTC|([+-](?:[01][0-9]|2[0-3])):?([0-5][0-9])?)$');
        begin
            decoded := to_jsonb((parts[1]::date + parts[2]::time
                + ceil(replace(coalesce(parts[3], '0'), ',', '.')::numeric * 1000000) * interval '1 microsecond'
                - (coalesce(parts[4], '0') || ':' || coalesce(parts[5], '00'))::interval) at time zone 'UTC');
        exception when data_exception then
            decoded := null; -- an impossible date
        end;
        if decoded is null then
            rule := 'must be an RFC 3339 timestamp with an offset, such as 2030-01-31T09:30:00Z';
        end if;
    elsif kind = 'priority' and jsonb_typeof(member) in ('string', 'number') then
        decoded := case when member in ('1', '2', '3') then member::integer
                        else array_position(array['LOW', 'NORMAL', 'HIGH'], upper(word)) end;
        if decoded is null then
            rule := 'must be LOW, NORMAL or HIGH';
        end if;
    elsif kind = 'boolean' then
        decoded := member;
        rule := case when jsonb_typeof(member) <> 'boolean' then 'must be true or false' end;
    elsif jsonb_typeof(member) <> 'string' then
        rule := 'must be a string';
    else
        decoded := case kind when 'name' then to_jsonb(word) when 'keyword' then to_jsonb(lower(word)) else member end;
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
    -- The next declarations convert members to text, so they must not see long numbers. publish() explains the sum.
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
    decoded record := {{.Schema}}.decode_request('request', request, members, '{idempotencyKey,recipient,channel,payload}'::text[]);
    job jsonb := decoded.job || '{"compact": true}';
    field text;
    payload jsonb;
    digits bigint;
    largest numeric;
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

    -- check_job() has the same rules, but needs the payload's text, which long numbers could make huge. publish() explains the sum.
    foreach field in array array['payload', 'fallback.payload'] loop
        payload := request #> string_to_array(field, '.');
        if payload @? 'strict $.**{64} ? (@.type() == "object" || @.type() == "array")' then
            detail := field || ': must be nested at most 64 deep';
        elsif payload @? 'strict $.** ? (@.type() == "number")' then
            select sum(scale(n::numeric) + 4 * ('x' || encode(substr(numeric_send(greatest(abs(n::numeric), 1)), 3, 2), 'hex'))::bit(16)::integer),
                   max(abs(n::numeric))
              into digits, largest
              from jsonb_array_elements(jsonb_path_query_array(payload, 'strict $.** ? (@.type() == "number")')) n;
            max_payload := 65536;
            if digits > max_payload then
                max_payload := {{.Schema}}.payload_limit(case field when 'payload' then job ->> 'channel' else job #>> '{fallback,channel}' end);
            end if;
            detail := field || case
                when digits > max_payload then format(': must be at most %s bytes', max_payload)
                when largest >= 2::numeric ^ 1024 - 2::numeric ^ 970 then ': must not contain numbers outside a double''s range'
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
    if has_function_privilege('public', '{{.Schema}}.change_tenant_key(text, text, text, bytea, text[], bigint, text, text)', 'execute') then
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

---- step: mark request_member() ----
-- This tells a schema-only dump from one of the previous version.
comment on function {{.Schema}}.request_member(text, jsonb) is 'changed in notifyq schema 67';

---- create above / drop below ----

-- The functions stay, because they also work on the previous version.
comment on function {{.Schema}}.request_member(text, jsonb) is null;
