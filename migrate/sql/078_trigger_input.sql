-- notify_json() accepts nulls in its audience. Replacements follow the order of calls within a statement. JSON with millions of
-- values takes little memory.
--
-- enqueue() is replaced before notify_json(). Otherwise, a request could have a higher ID than a later job of its statement.

---- step: create measure_json() ----
-- Measures a value without converting it to text, because jsonb stores 1e131071 in a few bytes. digits is a lower bound for the text of
-- its numbers: the decimals, and the groups of four digits that follow the first. Bytes 3 and 4 of a number's binary form count those
-- groups. largest is the largest absolute value, or null. Both are incomplete if the value is too deep.
--
-- A JSON path is quickest, but keeps about 20 bytes of memory for each byte of small values, such as those of a Node.js Buffer. A value
-- that is larger than an email of strings is therefore read as rows, one level at a time. It must not be compressed.
create or replace function {{.Schema}}.measure_json(value jsonb, max_depth integer, out too_deep boolean, out digits bigint, out largest numeric)
    language plpgsql immutable strict
as $$
declare
    containers jsonb[];
begin
    too_deep := false;
    digits := 0;
    if pg_column_size(value) <= 12 << 20 then
        too_deep := value @? format('strict $.**{%s} ? (@.type() == "object" || @.type() == "array")', max_depth)::jsonpath;
        if too_deep then
            return; -- the next search could exhaust the stack
        end if;
        value := jsonb_path_query_array(value, 'strict $.** ? (@.type() == "number")');
        if value <> '[]' then
            select sum(scale(n::numeric) + 4 * ('x' || encode(substr(numeric_send(greatest(abs(n::numeric), 1)), 3, 2), 'hex'))::bit(16)::integer),
                   max(abs(n::numeric))
              into digits, largest
              from jsonb_array_elements(value) n;
        end if;
        return;
    end if;

    containers := array[value];
    for depth in 1 .. max_depth loop
        select digits + coalesce(sum(scale(v.n) + case when v.n < 10000 then 0
                   else 4 * ('x' || encode(substr(numeric_send(v.n), 3, 2), 'hex'))::bit(16)::integer end), 0),
               greatest(largest, max(v.n)),
               array_agg(v.child) filter (where v.n is null and jsonb_typeof(v.child) in ('object', 'array')
                                            and (pg_column_size(v.child) > 8 or depth = max_depth)) -- an empty one has 8 bytes
          into digits, largest, containers
          from (select child, case jsonb_typeof(child) when 'number' then abs(child::numeric) end as n
                  from (select jsonb_array_elements(case jsonb_typeof(c) when 'array' then c end) from unnest(containers) c
                        union all
                        select (jsonb_each(case jsonb_typeof(c) when 'object' then c end)).value from unnest(containers) c) children (child)
                offset 0) v;
        exit when containers is null;
    end loop;
    too_deep := containers is not null;
end $$;

---- step: grant measure_json() ----
-- It gets the grantees of decode_request(), which has the same callers. An upgrade then needs no new grants.
do $$
declare g record;
begin
    revoke execute on function {{.Schema}}.measure_json(jsonb, integer) from public;
    for g in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
               from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
              where p.oid = '{{.Schema}}.decode_request(text, jsonb, jsonb, text[])'::regprocedure loop
        execute format('grant execute on function {{.Schema}}.measure_json(jsonb, integer) to %s', g.grantee);
    end loop;
end $$;

---- step: create cancel_jobs() ----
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

---- step: create canonical_payload() ----
-- Mirrors strictjson.AppendCanonical, whose output is fingerprinted. It raises NQ001 for an invalid payload, which
-- check_job() catches. It has no settings of its own, because applying them for each JSON value would dominate its cost.
--
-- Each level of the recursion keeps copies of its value, so 2 MB that are nested 60 deep would take 2 GB. Large children therefore stay
-- as they are, between two U+0001, which JSON text cannot contain. The outermost call has depth 1, and converts them one level at a time.
create or replace function {{.Schema}}.canonical_payload(value json, depth integer) returns text
    language plpgsql immutable
as $$
declare
    kind text := json_typeof(value);
    made text;
    names bigint;
    different bigint;
begin
    if kind in ('object', 'array') and depth > 64 then
        raise exception using errcode = 'NQ001', message = 'must be nested at most 64 deep';
    end if;
    case kind
    when 'object' then
        select coalesce(string_agg(to_json(e.key)::text || ':' || case when pg_column_size(e.value) > 65536 then chr(1) || e.value::text || chr(1)
                   else {{.Schema}}.canonical_payload(e.value, depth + 1) end, ',' order by e.key collate "C"), ''),
               count(*), count(distinct e.key collate "C")
          into made, names, different
          from json_each(value) e;
        if different < names then
            raise exception using errcode = 'NQ001', message = 'must not contain duplicate member names';
        end if;
        made := '{' || made || '}';
    when 'array' then
        -- A Node.js Buffer can have millions of short integers, which need no call each.
        made := value::text;
        if substr(made, 2, 1) collate "C" between '0' and '9' and made ~ '^[[][0-9, ]+]$' and made !~ '[0-9]{20}' then
            return replace(made, ' ', '');
        end if;
        select coalesce(string_agg(case when pg_column_size(e.value) > 65536 then chr(1) || e.value::text || chr(1)
                   else {{.Schema}}.canonical_payload(e.value, depth + 1) end, ',' order by e.ordinality), '')
          into made
          from json_array_elements(value) with ordinality e;
        made := '[' || made || ']';
    when 'string' then
        return to_json(value #>> '{}')::text;
    when 'number' then
        made := btrim(value::text, e' \t\n\r');
        -- Only what may be large is converted: numeric takes no more than 16,383 decimals, and zero with any exponent is zero.
        if (length(made) > 308 or made ~* 'e') and made ~ '^[-.0]*[1-9]'
           and length(substring(made from '[0-9]+')) + coalesce(substring(made from '[eE](.+)$'), '0')::numeric > 308
           and abs(made::numeric) >= 2::numeric ^ 1024 - 2::numeric ^ 970 then
            raise exception using errcode = 'NQ001', message = 'must not contain numbers outside a double''s range';
        end if;
        return made;
    else
        return btrim(value::text, e' \t\n\r');
    end case;

    if depth = 1 then
        while strpos(made, chr(1)) > 0 loop
            depth := depth + 1;
            select string_agg(case p.n % 2 when 0 then {{.Schema}}.canonical_payload(p.piece::json, depth) else p.piece end, '' order by p.n)
              into made
              from string_to_table(made, chr(1)) with ordinality p (piece, n);
        end loop;
    end if;
    return made;
end $$;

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

    -- A long number must not be converted to text. measure_json() explains the sum.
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

    if starts_with(detail, 'body:') and body is null and binary_body is null then
        raise invalid_parameter_value using message = detail, hint = 'The body is null. An aggregate over no rows needs coalesce().';
    elsif detail is not null then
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

---- step: create decode_request() ----
-- Decodes an object of the request. members has each member's name in enqueue() and its kind in request_member(). The
-- caller reads members that have no kind.
create or replace function {{.Schema}}.decode_request(
    object_name text, request jsonb, members jsonb, required text[], out job jsonb, out detail text
)
    language plpgsql stable
as $$
declare
    prefix constant text := coalesce(nullif(object_name, 'request') || '.', '');
    -- An outer join puts nulls in an aggregate.
    null_hint constant text := case when right(object_name, 1) = ']'
        then '; leave such entries out, for example with jsonb_agg(...) filter (where ...)' end;
    member text;
    result record;
begin
    job := '{}';
    if jsonb_typeof(request) is distinct from 'object' then
        detail := concat(object_name, ': must be an object', case when request = 'null' then null_hint end);
        return;
    end if;
    for member in select jsonb_object_keys(request) loop
        if not members ? member then
            -- Only an identifier is repeated, because other names could be personal data.
            detail := concat(object_name, ': must not contain ',
                case when member ~ '^[A-Za-z_$][A-Za-z0-9_ -]{0,31}$' then 'the unknown field "' || member || '"' else 'unknown fields' end,
                (select '; did you mean ' || m.key || '?' from jsonb_each(members) m
                  where lower(translate(member, '_- ', '') collate "C") in (lower(m.key collate "C"), m.value ->> 0)));
        elsif members -> member ->> 1 is not null and request -> member <> 'null' then
            result := {{.Schema}}.request_member(members -> member ->> 1, request -> member);
            detail := prefix || member || ': ' || result.rule;
            job := job || jsonb_build_object(members -> member ->> 0, result.decoded);
        end if;
        exit when detail is not null;
    end loop;
    foreach member in array required loop
        detail := coalesce(detail, prefix || member || case
            when not request ? member then ': is required'
            when member not in ('payload', 'to') and request -> member = 'null' then concat(': must not be null', null_hint) end);
    end loop;
    if detail is null and octet_length(job ->> 'recipient') > 4096 then -- bounds the cost of cleaning
        detail := prefix || 'recipient: must be at most 320 bytes, or 2048 for a URL';
    end if;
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
            rule := concat('must be an RFC 3339 timestamp with an offset, such as 2030-01-31T09:30:00Z',
                case when word ~ '^[0-9-]{10}[T ][0-9:.]+$' then '; if a column without a time zone is in UTC, pass column || ''Z''' end);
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
    elsif kind = 'text' and jsonb_typeof(member) = 'number' then
        rule := 'must be a string; cast the number to text';
    elsif jsonb_typeof(member) <> 'string' then
        rule := 'must be a string';
    else
        decoded := case kind when 'name' then to_jsonb(word) when 'keyword' then to_jsonb(lower(word)) else member end;
    end if;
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

---- step: create notify_json() ----
-- Stores the body of POST /notices as a request, which a worker with users applies. It checks what needs neither templates nor the
-- worker's settings. Invalid input is returned as a row, because an exception would abort the caller's transaction.
create or replace function {{.Schema}}.notify_json(request jsonb) returns table (error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
declare
    -- Each member's name in the result of decode_request(), and its kind in request_member().
    members constant jsonb := '{
        "idempotencyKey": ["idempotency_key", "text"],
        "category":       ["category", "text"],
        "to":             ["to"],
        "template":       ["template", "text"],
        "data":           ["data"],
        "extra":          ["extra"],
        "channels":       ["channels"],
        "digestKey":      ["digest_key", "text"],
        "sendAt":         ["send_at", "time"],
        "expiresAt":      ["expires_at", "time"],
        "local":          ["local", "boolean"],
        "priority":       ["priority", "priority"],
        "group":          ["group", "text"],
        "replace":        ["replace", "boolean"],
        "sensitive":      ["sensitive", "boolean"],
        "tenant":         ["tenant", "text"],
        "newUsers":       ["new_users"]
    }';
    max_bytes constant integer := 8 << 20;
    moment constant timestamptz := clock_timestamp(); -- orders the requests and jobs of one statement too
    now_us constant bigint := extract(epoch from moment) * 1000000;
    decoded record := {{.Schema}}.decode_request('request', request, members, '{idempotencyKey,category,to}'::text[]);
    notice constant jsonb := decoded.job;
    request_tenant constant text collate "C" := coalesce(notice ->> 'tenant', '');
    request_category constant text collate "C" := notice ->> 'category';
    request_group constant text collate "C" := nullif(notice ->> 'group', '');
    audience constant jsonb := coalesce(nullif(request -> 'to', 'null'), '[]'); -- an aggregate over no rows is null
    data constant jsonb := nullif(request -> 'data', 'null');
    extra constant jsonb := nullif(request -> 'extra', 'null');
    channels constant jsonb := nullif(request -> 'channels', 'null');
    new_users constant jsonb := nullif(nullif(request -> 'newUsers', 'null'), '[]');
    category_priority smallint;
    measured record;
begin
    -- These checks do not search nested values. jsonb is at most six times as large as compact text, as for [1,1,1].
    detail := decoded.detail;
    if detail is null then
        detail := coalesce(
            'idempotencyKey: ' || {{.Schema}}.text_rule(notice ->> 'idempotency_key', 180, true),
            'category: ' || {{.Schema}}.text_rule(request_category, 64, true),
            'tenant: ' || {{.Schema}}.text_rule(request_tenant, 64, false),
            'template: ' || {{.Schema}}.text_rule(notice ->> 'template', 255, false),
            'digestKey: ' || {{.Schema}}.text_rule(notice ->> 'digest_key', 180, false),
            'group: ' || {{.Schema}}.text_rule(request_group, 255, true),
            case
                when notice -> 'sensitive' = 'true' then 'sensitive: is not supported in SQL; declare the category as sensitive'
                when notice -> 'replace' = 'true' and request_group is null then 'replace: requires a group'
                when notice -> 'local' = 'true' and not notice ?| '{send_at,expires_at}' then 'local: requires a time to send at or to expire at'
                when notice -> 'local' is distinct from 'true' and (notice ->> 'expires_at')::timestamptz <= (notice ->> 'send_at')::timestamptz
                    then 'expiresAt: must be after the time to send'
                when jsonb_typeof(audience) <> 'array' then 'to: must be an array'
                when jsonb_array_length(audience) > 1000 then 'to: must have at most 1000 entries'
                when jsonb_typeof(data) <> 'object' then 'data: must be a JSON object'
                when pg_column_size(data) > 6 * 61440 + 8 then 'data: must be at most 61440 bytes'
                when jsonb_typeof(extra) <> 'object' then 'extra: must be an object'
                when jsonb_array_length(jsonb_path_query_array(extra, 'strict $.*.type() ? (@ != "null")')) > 16
                    then 'extra: must have at most 16 entries'
                when extra @? 'strict $.* ? (@.type() != "object" && @.type() != "null")' then 'extra: must have a JSON object for each channel'
                when jsonb_typeof(channels) <> 'array' then 'channels: must be an array'
                when channels = '[]' then 'channels: must not be empty; leave it out to use all of the category''s channels'
                when jsonb_array_length(channels) > 16 then 'channels: must have at most 16 entries'
                when channels @> '[null]'
                    then 'channels: must have only strings; leave such entries out, for example with jsonb_agg(...) filter (where ...)'
                when channels @? 'strict $[*] ? (@.type() != "string")' then 'channels: must have only strings'
                when jsonb_typeof(new_users) <> 'array' then 'newUsers: must be an array'
                when jsonb_array_length(new_users) > 1000 then 'newUsers: must have at most 1000 entries'
            end);
    end if;

    if detail is null then
        request := request #> '{}'; -- decompresses a stored value
        detail := case
            when pg_column_size(request) > 4 * max_bytes + 8 then 'request: must be at most 8 MiB' -- this limit counts blanks
            when data @? 'strict $.**{32} ? (@.type() == "object" || @.type() == "array")' then 'data: must be nested at most 32 deep'
        end;
    end if;

    -- The request's text is safe to build only after it is measured.
    if detail is null then
        measured := {{.Schema}}.measure_json(request, 34);
        detail := case
            when measured.too_deep then 'request: must be nested at most 34 deep'
            when measured.largest >= 2::numeric ^ 1024 - 2::numeric ^ 970 then 'request: must not contain numbers outside a double''s range'
            when measured.digits > max_bytes then 'request: must be at most 8 MiB'
            when octet_length(request::text) > max_bytes then 'request: must be at most 8 MiB'
        end;
    end if;
    if detail is null and octet_length(data::text) > 61440 then -- jsonb adds blanks, but at most half
        detail := case
            when octet_length(data::text) > 92160 then 'data: must be at most 61440 bytes'
            when octet_length({{.Schema}}.canonical_payload(data::json, 1)) > 61440 then 'data: must be at most 61440 bytes'
        end;
    end if;
    if detail is null then
        select format('to[%s]: %s', u.n - 1, r.rule) into detail
          from jsonb_array_elements(audience) with ordinality u (id, n),
               coalesce(case when jsonb_typeof(u.id) not in ('string', 'null') then ({{.Schema}}.request_member('text', u.id)).rule end,
                        {{.Schema}}.text_rule(u.id #>> '{}', 255, true)) r (rule)
         where r.rule is not null limit 1;
    end if;
    if detail is null and new_users is not null then
        detail := {{.Schema}}.check_new_users(new_users);
    end if;

    if detail is not null then
        error := 'invalid';
    elsif exists (select from {{.Schema}}.tenant_limits l where l.tenant = request_tenant and l.moved_at is not null) then
        error := 'tenant_moved';
        detail := 'tenant: has moved to another database';
    elsif exists (select from {{.Schema}}.tenant_purges p where p.tenant = request_tenant and p.finished_at is null) then
        error := 'tenant_purging';
        detail := 'tenant: is being purged';
    elsif not exists (select from {{.Schema}}.user_categories c where c.name = request_category) then
        error := 'invalid';
        detail := 'category: must be declared before it is used';
    else
        -- Workers take requests in the order of this priority. They give the jobs the category's priority in any case, so a role
        -- that may read only the categories' names can still call this function.
        if has_column_privilege('{{.Schema}}.user_categories', 'definition', 'select') then
            select (c.definition ->> 'Priority')::smallint into category_priority
              from {{.Schema}}.user_categories c where c.name = request_category;
        end if;

        -- The times keep their text, because local needs their offsets.
        insert into {{.Schema}}.notice_requests (id, created_at, next_attempt_at, priority, replaces, tenant, idempotency_key, category, template,
            group_name, user_ids, new_users, options, inherits_priority)
        values ((lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000) || right(gen_random_uuid()::text, 17))::uuid,
                moment, moment, coalesce((notice ->> 'priority')::smallint, category_priority, 2), notice @> '{"replace": true}', request_tenant,
                notice ->> 'idempotency_key', request_category, coalesce(nullif(notice ->> 'template', ''), request_category), request_group,
                array_remove(array(select jsonb_array_elements_text(audience)), null), new_users,
                request - '{idempotencyKey,category,to,template,priority,group,replace,sensitive,tenant,newUsers}'::text[],
                notice ->> 'priority' is null);
    end if;
    return next;
end $$;

---- step: create check_new_users() ----
-- Returns the first mistake in the form of notify_json()'s array of new users, or null. A worker validates their values.
create or replace function {{.Schema}}.check_new_users(new_users jsonb) returns text
    language plpgsql stable
as $$
declare
    members constant jsonb := '{
        "id":          ["id", "text"],
        "name":        ["name", "text"],
        "locale":      ["locale", "text"],
        "timeZone":    ["time_zone", "text"],
        "addresses":   ["addresses"],
        "preferences": ["preferences"]
    }';
    preference_members constant jsonb := '{"category": ["category", "text"], "channel": ["channel", "text"], "enabled": ["enabled", "boolean"]}';
    ids text[] := '{}';
    field text;
    decoded record;
    addresses jsonb;
    preferences jsonb;
    detail text;
begin
    for i in 0 .. jsonb_array_length(new_users) - 1 loop
        field := format('newUsers[%s]', i);
        decoded := {{.Schema}}.decode_request(field, new_users -> i, members, '{id}'::text[]);
        addresses := nullif(new_users -> i -> 'addresses', 'null');
        preferences := nullif(new_users -> i -> 'preferences', 'null');
        detail := coalesce(
            decoded.detail,
            field || '.id: ' || {{.Schema}}.text_rule(decoded.job ->> 'id', 255, true),
            field || '.name: ' || {{.Schema}}.text_rule(decoded.job ->> 'name', 255, false),
            field || case
                when decoded.job ->> 'id' = any(ids) then '.id: must not occur twice'
                when jsonb_typeof(addresses) <> 'object' then '.addresses: must be an object'
                when jsonb_array_length(jsonb_path_query_array(addresses, 'strict $.*.type() ? (@ != "null")')) > 16
                    then '.addresses: must have at most 16 entries'
                when addresses @? 'strict $.* ? (@.type() != "string" && @.type() != "null")' then '.addresses: must have a string for each channel'
                when jsonb_typeof(preferences) <> 'array' then '.preferences: must be an array'
                when jsonb_array_length(preferences) > 3200 then '.preferences: must have at most 3200 entries'
            end);
        if detail is not null then
            return detail;
        end if;
        ids := ids || (decoded.job ->> 'id');

        for j in 0 .. coalesce(jsonb_array_length(preferences), 0) - 1 loop
            decoded := {{.Schema}}.decode_request(format('%s.preferences[%s]', field, j), preferences -> j, preference_members,
                '{category,channel,enabled}'::text[]);
            if decoded.detail is not null then
                return decoded.detail;
            end if;
        end loop;
    end loop;
    return null;
end $$;

---- create above / drop below ----

-- The other functions stay, because they also work on the previous version.

-- Returns the first mistake in the form of notify_json()'s new users, or null. A worker validates their values.
create or replace function {{.Schema}}.check_new_users(new_users jsonb) returns text
    language plpgsql stable
as $$
declare
    members constant jsonb := '{
        "id":          ["id", "text"],
        "name":        ["name", "text"],
        "locale":      ["locale", "text"],
        "timeZone":    ["time_zone", "text"],
        "addresses":   ["addresses"],
        "preferences": ["preferences"]
    }';
    preference_members constant jsonb := '{"category": ["category", "text"], "channel": ["channel", "text"], "enabled": ["enabled", "boolean"]}';
    ids text[] := '{}';
    field text;
    decoded record;
    addresses jsonb;
    preferences jsonb;
    detail text;
begin
    if jsonb_typeof(new_users) <> 'array' then
        return 'newUsers: must be an array';
    elsif jsonb_array_length(new_users) > 1000 then
        return 'newUsers: must have at most 1000 entries';
    end if;

    for i in 0 .. jsonb_array_length(new_users) - 1 loop
        field := format('newUsers[%s]', i);
        decoded := {{.Schema}}.decode_request(field, new_users -> i, members, '{id}'::text[]);
        addresses := nullif(new_users -> i -> 'addresses', 'null');
        preferences := nullif(new_users -> i -> 'preferences', 'null');
        detail := coalesce(
            decoded.detail,
            field || '.id: ' || {{.Schema}}.text_rule(decoded.job ->> 'id', 255, true),
            field || '.name: ' || {{.Schema}}.text_rule(decoded.job ->> 'name', 255, false),
            field || case
                when decoded.job ->> 'id' = any(ids) then '.id: must not occur twice'
                when jsonb_typeof(addresses) <> 'object' then '.addresses: must be an object'
                when addresses @? 'strict $.* ? (@.type() != "string" && @.type() != "null")' then '.addresses: must have a string for each channel'
                when jsonb_typeof(preferences) <> 'array' then '.preferences: must be an array'
                when jsonb_array_length(preferences) > 3200 then '.preferences: must have at most 3200 entries'
            end);
        if detail is not null then
            return detail;
        end if;
        ids := ids || (decoded.job ->> 'id');

        for j in 0 .. coalesce(jsonb_array_length(preferences), 0) - 1 loop
            decoded := {{.Schema}}.decode_request(format('%s.preferences[%s]', field, j), preferences -> j, preference_members,
                '{category,channel,enabled}'::text[]);
            if decoded.detail is not null then
                return decoded.detail;
            end if;
        end loop;
    end loop;
    return null;
end $$;

-- Stores the body of POST /notices as a request, which a worker with users applies. It checks what needs neither templates nor the
-- worker's settings. Invalid input is returned as a row, because an exception would abort the caller's transaction.
create or replace function {{.Schema}}.notify_json(request jsonb) returns table (error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
declare
    -- Each member's name in the result of decode_request(), and its kind in request_member().
    members constant jsonb := '{
        "idempotencyKey": ["idempotency_key", "text"],
        "category":       ["category", "text"],
        "to":             ["to"],
        "template":       ["template", "text"],
        "data":           ["data"],
        "extra":          ["extra"],
        "channels":       ["channels"],
        "digestKey":      ["digest_key", "text"],
        "sendAt":         ["send_at", "time"],
        "expiresAt":      ["expires_at", "time"],
        "local":          ["local", "boolean"],
        "priority":       ["priority", "priority"],
        "group":          ["group", "text"],
        "replace":        ["replace", "boolean"],
        "sensitive":      ["sensitive", "boolean"],
        "tenant":         ["tenant", "text"],
        "newUsers":       ["new_users"]
    }';
    max_bytes constant integer := 8 << 20;
    moment constant timestamptz := clock_timestamp(); -- orders the requests of one statement too
    now_us constant bigint := extract(epoch from statement_timestamp()) * 1000000; -- as in the IDs of the statement's jobs
    decoded record := {{.Schema}}.decode_request('request', request, members, '{idempotencyKey,category,to}'::text[]);
    notice constant jsonb := decoded.job;
    request_tenant constant text collate "C" := coalesce(notice ->> 'tenant', '');
    request_category constant text collate "C" := notice ->> 'category';
    request_group constant text collate "C" := nullif(notice ->> 'group', '');
    data constant jsonb := nullif(request -> 'data', 'null');
    extra constant jsonb := nullif(request -> 'extra', 'null');
    channels constant jsonb := nullif(request -> 'channels', 'null');
    new_users constant jsonb := nullif(nullif(request -> 'newUsers', 'null'), '[]');
    category_priority smallint;
    digits bigint;
    largest numeric;
begin
    -- The request's text is safe to build only after these checks. publish() explains the sum.
    detail := coalesce(decoded.detail, case
        when data @? 'strict $.**{32} ? (@.type() == "object" || @.type() == "array")' then 'data: must be nested at most 32 deep'
        when request @? 'strict $.**{34} ? (@.type() == "object" || @.type() == "array")' then 'request: must be nested at most 34 deep'
    end);
    if detail is null then
        select sum(scale(n::numeric) + 4 * ('x' || encode(substr(numeric_send(greatest(abs(n::numeric), 1)), 3, 2), 'hex'))::bit(16)::integer),
               max(abs(n::numeric))
          into digits, largest
          from jsonb_array_elements(jsonb_path_query_array(request, 'strict $.** ? (@.type() == "number")')) n;
        detail := case
            when largest >= 2::numeric ^ 1024 - 2::numeric ^ 970 then 'request: must not contain numbers outside a double''s range'
            when digits > max_bytes then 'request: must be at most 8 MiB'
            when octet_length(request::text) > max_bytes then 'request: must be at most 8 MiB'
        end;
    end if;

    if detail is null then
        detail := coalesce(
            'idempotencyKey: ' || {{.Schema}}.text_rule(notice ->> 'idempotency_key', 180, true),
            'category: ' || {{.Schema}}.text_rule(request_category, 64, true),
            'tenant: ' || {{.Schema}}.text_rule(request_tenant, 64, false),
            'template: ' || {{.Schema}}.text_rule(notice ->> 'template', 255, false),
            'digestKey: ' || {{.Schema}}.text_rule(notice ->> 'digest_key', 180, false),
            'group: ' || {{.Schema}}.text_rule(request_group, 255, true),
            case
                when notice -> 'sensitive' = 'true' then 'sensitive: is not supported in SQL; declare the category as sensitive'
                when notice -> 'replace' = 'true' and request_group is null then 'replace: requires a group'
                when notice -> 'local' = 'true' and not notice ?| '{send_at,expires_at}' then 'local: requires a time to send at or to expire at'
                when notice -> 'local' is distinct from 'true' and (notice ->> 'expires_at')::timestamptz <= (notice ->> 'send_at')::timestamptz
                    then 'expiresAt: must be after the time to send'
                when jsonb_typeof(request -> 'to') <> 'array' then 'to: must be an array'
                when jsonb_array_length(request -> 'to') > 1000 then 'to: must have at most 1000 entries'
                when jsonb_typeof(data) <> 'object' then 'data: must be a JSON object'
                when jsonb_typeof(extra) <> 'object' then 'extra: must be an object'
                when extra @? 'strict $.* ? (@.type() != "object" && @.type() != "null")' then 'extra: must have a JSON object for each channel'
                when jsonb_typeof(channels) <> 'array' then 'channels: must be an array'
                when channels = '[]' then 'channels: must not be empty; leave it out to use all of the category''s channels'
                when jsonb_array_length(channels) > 16 then 'channels: must have at most 16 entries'
                when channels @? 'strict $[*] ? (@.type() != "string")' then 'channels: must have only strings'
            end);
    end if;
    if detail is null and octet_length(data::text) > 61440 then -- jsonb adds blanks, but at most half
        detail := case
            when octet_length(data::text) > 92160 then 'data: must be at most 61440 bytes'
            when octet_length({{.Schema}}.canonical_payload(data::json, 1)) > 61440 then 'data: must be at most 61440 bytes'
        end;
    end if;
    if detail is null then
        select format('to[%s]: %s', u.n - 1, r.rule) into detail
          from jsonb_array_elements(request -> 'to') with ordinality u (id, n),
               coalesce(case when jsonb_typeof(u.id) <> 'string' then 'must be a string' end, {{.Schema}}.text_rule(u.id #>> '{}', 255, true)) r (rule)
         where r.rule is not null limit 1;
    end if;
    if detail is null and new_users is not null then
        detail := {{.Schema}}.check_new_users(new_users);
    end if;

    if detail is not null then
        error := 'invalid';
    elsif exists (select from {{.Schema}}.tenant_limits l where l.tenant = request_tenant and l.moved_at is not null) then
        error := 'tenant_moved';
        detail := 'tenant: has moved to another database';
    elsif exists (select from {{.Schema}}.tenant_purges p where p.tenant = request_tenant and p.finished_at is null) then
        error := 'tenant_purging';
        detail := 'tenant: is being purged';
    elsif not exists (select from {{.Schema}}.user_categories c where c.name = request_category) then
        error := 'invalid';
        detail := 'category: must be declared before it is used';
    else
        -- Workers take requests in the order of this priority. They give the jobs the category's priority in any case, so a role
        -- that may read only the categories' names can still call this function.
        if has_column_privilege('{{.Schema}}.user_categories', 'definition', 'select') then
            select (c.definition ->> 'Priority')::smallint into category_priority
              from {{.Schema}}.user_categories c where c.name = request_category;
        end if;

        -- The times keep their text, because local needs their offsets.
        insert into {{.Schema}}.notice_requests (id, created_at, next_attempt_at, priority, replaces, tenant, idempotency_key, category, template,
            group_name, user_ids, new_users, options, inherits_priority)
        values ((lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000) || right(gen_random_uuid()::text, 17))::uuid,
                moment, moment, coalesce((notice ->> 'priority')::smallint, category_priority, 2), notice @> '{"replace": true}', request_tenant,
                notice ->> 'idempotency_key', request_category, coalesce(nullif(notice ->> 'template', ''), request_category), request_group,
                array(select jsonb_array_elements_text(request -> 'to')), new_users,
                request - '{idempotencyKey,category,to,template,priority,group,replace,sensitive,tenant,newUsers}'::text[],
                notice ->> 'priority' is null);
    end if;
    return next;
end $$;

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

drop function {{.Schema}}.measure_json(jsonb, integer);
