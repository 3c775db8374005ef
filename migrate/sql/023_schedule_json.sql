-- schedule_json() takes the body of POST /notifications. It shares enqueue() with schedule(), whose signature is frozen
-- because older releases grant it by name. To add a field, list it in schedule_json() and handle it in enqueue().
--
-- Invalid input is returned as a row, because an exception would abort the caller's transaction. Helpers without
-- settings of their own inherit those of these two entry points.

---- step: create clean_recipient() ----
-- Mirrors address.Clean. An invalid recipient is only trimmed, and is returned with the violated rule.
create or replace function {{.Schema}}.clean_recipient(channel text, recipient text, out clean text, out rule text)
    language plpgsql immutable set standard_conforming_strings = on
as $$
declare
    blanks constant text := ' \u00a0\u1680\u2000-\u200a\u202f\u205f\u3000';
    unseen constant text := '\u00ad\u180e\u200b\u2060-\u2064\ufeff';
    joiners constant text := '\u200c\u200d';
    marks constant text := '\u061c\u200e\u200f\u202a-\u202d\u2066-\u2069';
    formats constant text := '\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\u206a-\u206f\ufff9-\ufffb\U000110bd\U000110cd'
        || '\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0001\U000e0020-\U000e007f';
    padding constant text := blanks || unseen || joiners || marks;
    named text[];
    part text;
    digits text;
begin
    clean := regexp_replace(recipient, format('^[%1$s\t\r\n]+|[%1$s\t\r\n]+$', padding), '', 'g');
    if channel = 'EMAIL' then
        named := regexp_match(clean, '^(.*<)([^<]*)>$');
        part := coalesce(named[2], clean);
        if strpos(part, '@') = 0 or part ~ '["(),;<>]' then
            return;
        end if;
        if part ~ '[^!-~]' then
            -- A joiner between two non-ASCII characters is part of the name.
            part := regexp_replace(part, format('[%s](?=[ -~]|$)|[%s]', joiners, unseen), '', 'g');
            part := regexp_replace(part, format('(?<=(?:^|[!-~])[%s%2$s]*)[%2$s]', blanks, joiners), '', 'g');
            part := regexp_replace(part, format('^[%1$s]+|[%1$s]+$|[%1$s]*(@)[%1$s]*', blanks), '\1', 'g');
        end if;
        if part ~ format('[%s]', blanks || marks || formats) then
            rule := 'must not contain whitespace or invisible characters';
        elsif part ~ '^@|@$' then
            rule := 'must have a name before the @ and a domain after it';
        else
            clean := coalesce(named[1] || part || '>', part);
        end if;
    elsif channel = 'SMS' then
        part := regexp_replace(clean, format('[-.\u2010-\u2015\u2212%s]', padding), '', 'g');
        digits := translate(part, '+/()', '');
        if digits !~ '^[0-9]+$' then -- a provider's ID
            return;
        elsif part !~ '[0-9].*[+]' and length(digits) <= 15 + 3 * (digits like '0%')::integer then
            clean := regexp_replace(part, '([(]0[)])|[()]', '\1', 'g');
        elsif part <> clean then
            rule := 'must be a single phone number';
        end if;
    end if;
end $$;

---- step: create parse_recipient() ----
-- Mirrors address.Email and address.Bare for a cleaned recipient. address is the recipient without its display name.
create or replace function {{.Schema}}.parse_recipient(channel text, inout recipient text, out address text, out rule text)
    language plpgsql immutable set standard_conforming_strings = on
as $$
declare
    is_email constant boolean := channel = 'EMAIL' and strpos(recipient, '@') > 0;
    named text[];
    local_part text;
    domain_part text;
begin
    if is_email then
        recipient := rtrim(regexp_replace(recipient, '^mailto:', ''), ',;. ');
    end if;
    address := recipient;
    named := regexp_match(recipient, '^(.*)<([^<>]*)>$');
    if named[2] ~ '[^ ]@[^ ]' then
        named := array[regexp_replace(named[1], '[ \u00a0\u1680\u2000-\u200a\u202f\u205f\u3000]+$', ''), btrim(named[2])];
        if named[1] !~ '[^ ]@[^ ]' or named[1] = named[2] or named[1] ~ '^"([^"\\]|\\.)*"$' then
            address := named[2];
        end if;
    end if;
    if is_email then
        local_part := split_part(address, '@', 1);
        domain_part := split_part(address, '@', 2);
        rule := case
            when address like '%@%@%' then 'must be a single email address'
            when address ~ '[<> ]' then 'must be an email address, such as ann@example.com or Ann Lee <ann@example.com>'
            when octet_length(address) > 254 or octet_length(local_part) > 64
                then 'must have an address of at most 254 bytes, with at most 64 before the @'
            when '.' || local_part || '.' ~ '[]["(),:;\\]|[.][.]' then 'has invalid characters before the @'
            when '.' || domain_part || '.' ~ '[!-,/:-@[-`{-~]|[-.][.]|[.]-|[^.]{64}' then 'must have a valid domain after the @'
        end;
    end if;
end $$;

---- step: create escape_unprintable() ----
-- Escapes spaces, format characters and private-use characters outside ASCII, as strconv.Quote does.
create or replace function {{.Schema}}.escape_unprintable(value text) returns text
    language plpgsql immutable
as $$
begin
    if octet_length(value) = length(value) then
        return value;
    end if;
    return (select string_agg(case
                when c !~ (e'[\\u00a0\\u00ad\\u0600-\\u0605\\u06dd\\u070f\\u0890\\u0891\\u08e2\\u1680\\u180e\\u2000-\\u200d\\u202f'
                    || e'\\u205f-\\u206f\\u3000\\ue000-\\uf8ff\\ufeff\\ufff9-\\ufffb\\ufffe\\uffff\\U000110bd\\U000110cd\\U00013430-\\U0001343f'
                    || e'\\U0001bca0-\\U0001bca3\\U0001d173-\\U0001d17a\\U000e0000-\\U000e00ff\\U000f0000-\\U0010ffff]') then c
                when ascii(c) < 65536 then e'\\u' || lpad(to_hex(ascii(c)), 4, '0')
                else e'\\U' || lpad(to_hex(ascii(c)), 8, '0') end, '' order by i)
              from string_to_table(value, null) with ordinality as s(c, i));
end $$;

---- step: create request_member() ----
-- Decodes a member as the HTTP API does, or returns the violated rule.
create or replace function {{.Schema}}.request_member(kind text, member jsonb, out decoded jsonb, out rule text)
    language plpgsql stable
as $$
declare
    word constant text collate "C" := regexp_replace(member #>> '{}',
        format('^%1$s|%1$s$', e'[\\t-\\r \\u0085\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000]+'), '', 'g');
    parts text[];
begin
    if kind in ('integer', 'seconds') then
        if jsonb_typeof(member) = 'string' then
            rule := 'must be a whole number, without quotes';
        elsif jsonb_typeof(member) <> 'number' or word ~ '[.]0*[1-9]' then
            rule := 'must be a whole number';
        else -- clamped, so that enqueue() reports the field's own range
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
    elsif jsonb_typeof(member) <> 'string' then
        rule := 'must be a string';
    else
        decoded := case kind when 'name' then to_jsonb(word) when 'keyword' then to_jsonb(lower(word)) else member end;
    end if;
end $$;

---- step: create enqueue() ----
-- Validates and stores a job, as ScheduleTx does. job has schedule()'s arguments, with delay in microseconds, and:
--
--   given_recipient  the recipient to fingerprint, if it differs from the stored one
--   recipient_rule   a rule that the recipient breaks, which does not prevent a replay
--   compact          whether to remove the whitespace that jsonb adds to a payload
create or replace function {{.Schema}}.enqueue(
    job jsonb, body text, out id uuid, out replayed boolean, out error text, out detail text
)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
#variable_conflict use_column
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
    rejection text := 'recipient: ' || (job ->> 'recipient_rule');
    time_fault text;
    canonical text;
    fingerprint bytea;
    packed json;
    due_at timestamptz;
    existing record;
begin
    if octet_length(body) > max_payload then
        max_payload := {{.Schema}}.payload_limit(job_channel);
    end if;
    error := 'invalid';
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
        when delay_us > 365 * 86400 * 1000000.0 then 'delay: must be at most 365 days'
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
    if rejection is null and (octet_length(body) > 65536 or strpos(body, '"$contentRef"') > 0) then
        select * into packed, rejection from {{.Schema}}.pack_payload(job_tenant, job_channel, body::json, false);
    end if;

    due_at := coalesce(send_at, statement_timestamp() + delay_us::bigint * interval '1 microsecond');
    time_fault := case
        when due_at > statement_timestamp() + interval '8760 hours' then 'send_at: must be at most 365 days ahead'
        when expiry <= greatest(due_at, statement_timestamp()) then 'expires_at: must be after the due time'
    end;
    fingerprint := {{.Schema}}.request_fingerprint(job_channel, delay_us::bigint, send_at, expiry, attempts, policy, canonical, job_priority, given);

    -- Retention can delete a conflicting job between the insert and the lookup.
    for round in 1 .. 5 loop
        if rejection is null and time_fault is null then
            with fresh as (
                insert into {{.Schema}}.notifications as n (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel,
                    payload, priority, scheduled_at, expires_at, max_attempts, on_ambiguous, created_at, legacy)
                select (lpad(to_hex(c.us / 1000), 12, '0') || to_hex(28672 + (c.us % 1000) * 4096 / 1000) || '8000'
                        || right(gen_random_uuid()::text, 12))::uuid,
                       job_tenant, job_key, fingerprint, job_recipient, job_recipient_key, job_channel, coalesce(packed, body::json),
                       job_priority, due_at, expiry, attempts, (policy = 'park')::integer + 4 * (packed is not null)::integer,
                       statement_timestamp(), null
                  from (select (extract(epoch from statement_timestamp()) * 1000000)::bigint as us) c
                on conflict (tenant, idempotency_key) do nothing
                returning n.id, n.tenant, n.channel, n.priority, n.scheduled_at, n.expires_at, n.max_attempts, n.on_ambiguous, n.created_at
            ), queued as (
                insert into {{.Schema}}.notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous, updated_at)
                select f.id, f.tenant, f.channel, f.priority, greatest(f.scheduled_at, f.created_at), f.expires_at, f.max_attempts, f.on_ambiguous, f.created_at
                  from fresh f
            )
            select f.id into id from fresh f;
            if id is not null then
                if packed is not null then
                    perform {{.Schema}}.pack_payload(job_tenant, job_channel, body::json, true);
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
               and existing.request_fingerprint = {{.Schema}}.request_fingerprint(job_channel, delay_us::bigint, send_at, expiry,
                       coalesce((job ->> 'max_attempts')::integer, existing.max_attempts),
                       coalesce(job ->> 'on_ambiguous', existing.on_ambiguous), canonical, job_priority, r.spelling))) then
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
        if detail is not null then
            return;
        end if;
    end loop;
    raise exception 'jobs with the same idempotency key were concurrently created and deleted 5 times';
end $$;

---- step: create schedule_json() ----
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
        "tenant":         ["tenant", "text"],
        "recipientKey":   ["recipient_key", "text"]
    }';
    job jsonb := '{"compact": true}';
    member text;
    job_channel text;
    served text[];
    result record;
    cleaned record;
begin
    error := 'invalid';
    if jsonb_typeof(request) is distinct from 'object' then
        detail := 'request: must be an object';
        return next;
        return;
    end if;
    for member in select jsonb_object_keys(request) loop
        if not members ? member then
            -- Only an identifier is repeated, because other names could be personal data.
            detail := concat('request: must not contain ',
                case when member ~ '^[A-Za-z_$][A-Za-z0-9_ -]{0,31}$' then 'the unknown field "' || member || '"' else 'unknown fields' end,
                (select '; did you mean ' || m.key || '?' from jsonb_each(members) m
                  where lower(translate(member, '_- ', '') collate "C") in (lower(m.key collate "C"), m.value ->> 0)));
        elsif member <> 'payload' and request -> member <> 'null' then
            result := {{.Schema}}.request_member(members -> member ->> 1, request -> member);
            detail := member || ': ' || result.rule;
            job := job || jsonb_build_object(members -> member ->> 0, result.decoded);
        end if;
        exit when detail is not null;
    end loop;
    foreach member in array array['idempotencyKey', 'recipient', 'channel', 'payload'] loop
        detail := coalesce(detail, member || case
            when not request ? member then ': is required'
            when member <> 'payload' and request -> member = 'null' then ': must not be null' end);
    end loop;
    detail := coalesce(detail, case
        when job ?& array['send_at', 'delay'] then 'delaySeconds: must not be combined with sendAt'
        -- Bounds the cost of cleaning.
        when octet_length(job ->> 'recipient') > 4096 then 'recipient: must be at most 320 bytes, or 2048 for a URL' end);
    if detail is not null then
        return next;
        return;
    end if;

    -- Case is ignored if that matches exactly one known channel. The channel of an existing job counts as known, so
    -- that a replay works while no worker is running.
    job_channel := job ->> 'channel';
    if job_channel not in ('EMAIL', 'SMS', 'PUSH') then
        if has_column_privilege('{{.Schema}}.workers', 'channels', 'select') then
            served := array(select unnest(w.channels) from {{.Schema}}.workers w);
        end if;
        select case count(distinct known) when 1 then min(known) else job_channel end into job_channel
          from unnest(array['EMAIL', 'SMS', 'PUSH'] || served
                   || array(select n.channel from {{.Schema}}.notifications n
                             where n.tenant = coalesce(job ->> 'tenant', '') and n.idempotency_key = job ->> 'idempotency_key')) known
         where lower(known collate "C") = lower(job_channel collate "C");
    end if;

    cleaned := {{.Schema}}.clean_recipient(job_channel, job ->> 'recipient');
    result := {{.Schema}}.parse_recipient(job_channel, cleaned.clean);
    job := job || jsonb_build_object('channel', job_channel, 'recipient', result.recipient, 'given_recipient', cleaned.clean,
        'recipient_key', coalesce(job ->> 'recipient_key', result.address), 'recipient_rule', coalesce(cleaned.rule, result.rule));

    select * into id, replayed, error, detail from {{.Schema}}.enqueue(job, (request -> 'payload')::text);
    if detail is not null then
        detail := coalesce((select m.key || substr(detail, strpos(detail, ':')) from jsonb_each(members) m
                             where m.value ->> 0 = split_part(detail, ':', 1)), detail);
    end if;
    return next;
end $$;

---- step: grant the new functions ----
-- They get the grantees of schedule(), so that an upgrade needs no new grants and gives no role new access.
do $$
declare
    functions constant text := (select string_agg(p.oid::regprocedure::text, ', ') from pg_proc p
        where p.pronamespace = '{{.Schema}}'::regnamespace
          and p.proname in ('schedule_json', 'enqueue', 'request_member', 'clean_recipient', 'parse_recipient', 'escape_unprintable'));
    grantee text;
begin
    execute format('revoke execute on function %s from public', functions);
    for grantee in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end
                     from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
                    where p.pronamespace = '{{.Schema}}'::regnamespace and p.proname = 'schedule' loop
        execute format('grant execute on function %s to %s', functions, grantee);
    end loop;
end $$;

---- step: replace request_fingerprint() ----
-- Mirrors fingerprint.Of. chr(92) is a backslash, regardless of standard_conforming_strings.
create or replace function {{.Schema}}.request_fingerprint(
    channel text, delay_us bigint, send_at timestamptz, expires_at timestamptz, max_attempts integer, on_ambiguous text, payload text,
    priority integer, recipient text
) returns bytea
    language sql stable
as $$
    select sha256(decode('01', 'hex') || convert_to(concat(
        '{"channel":"', channel, '"',
        case when send_at is null then ',"delay":' || delay_us end,
        ',"expiresAt":' || (extract(epoch from expires_at) * 1000000)::bigint,
        ',"maxAttempts":', max_attempts, ',"onAmbiguous":"', on_ambiguous, '","payload":', payload, ',"priority":', priority,
        ',"recipient":"', {{.Schema}}.escape_unprintable(replace(replace(recipient, chr(92), chr(92) || chr(92)), '"', chr(92) || '"')), '"',
        ',"sendAt":' || (extract(epoch from send_at) * 1000000)::bigint, '}'), 'UTF8'))
$$;

---- step: replace schedule() ----
create or replace function {{.Schema}}.schedule(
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
            then 'must be in its normal form, of printable ASCII without blanks, and of digits and + for SMS' end), payload);
end $$;

---- create above / drop below ----

-- Restores the functions of migration 006.
create or replace function {{.Schema}}.request_fingerprint(
    channel text, delay_us bigint, send_at timestamptz, expires_at timestamptz, max_attempts integer, on_ambiguous text, payload text,
    priority integer, recipient text
) returns bytea
    language sql stable
as $$
    select sha256(decode('01', 'hex') || convert_to(concat(
        '{"channel":"', channel, '"',
        case when send_at is null then ',"delay":' || delay_us end,
        ',"expiresAt":' || (extract(epoch from expires_at) * 1000000)::bigint,
        ',"maxAttempts":', max_attempts, ',"onAmbiguous":"', on_ambiguous, '","payload":', payload, ',"priority":', priority,
        ',"recipient":"', replace(replace(recipient, chr(92), chr(92) || chr(92)), '"', chr(92) || '"'), '"',
        ',"sendAt":' || (extract(epoch from send_at) * 1000000)::bigint, '}'), 'UTF8'))
$$;

create or replace function {{.Schema}}.schedule(
    idempotency_key text, recipient text, channel text, payload text,
    send_at timestamptz default null, delay interval default null, expires_at timestamptz default null,
    priority integer default null, max_attempts integer default null, on_ambiguous text default null,
    tenant text default null, recipient_key text default null
) returns table (id uuid, replayed boolean, error text, detail text)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
#variable_conflict use_column
declare
    unfit constant text := '[\u0001-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]';
    blank constant text := '^[\u0020\u00a0\u00ad\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200d\u202f\u205f-\u2064\u206a-\u206f'
        || '\u3000\ufeff\ufff9-\ufffb\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0001\U000e0020-\U000e007f]*$';
    t text := coalesce(schedule.tenant, '');
    k text := coalesce(schedule.idempotency_key, '');
    r text := coalesce(schedule.recipient, '');
    rk text := coalesce(schedule.recipient_key, schedule.recipient, '');
    p integer := coalesce(schedule.priority, 2);
    most integer := coalesce(schedule.max_attempts, 1000);
    policy text := coalesce(schedule.on_ambiguous, 'retry');
    wait numeric := extract(epoch from coalesce(schedule.delay, interval '0')) * 1000000;
    canonical text;
    found_job record;
    made record;
begin
    error := 'invalid';
    detail := case
        when octet_length(k) > 255 then 'idempotency_key: must be at most 255 bytes'
        when k ~ unfit then 'idempotency_key: must not contain control characters'
        when k ~ blank then 'idempotency_key: must not be empty or blank'
        when schedule.channel is null or schedule.channel !~ '^[A-Za-z][A-Za-z0-9_.-]{0,63}$'
            then 'channel: must be 1 to 64 letters, digits, ''_'', ''.'' and ''-'', and start with a letter'
        when octet_length(r) > 320 then 'recipient: must be at most 320 bytes'
        when r !~ '^[!-~]+$' or schedule.channel = 'SMS' and r !~ '^[+0-9]+$' or schedule.channel = 'EMAIL' and r ~ '^@|@$'
            then 'recipient: must be in its normal form, of printable ASCII without blanks, and of digits and + for SMS'
        when octet_length(t) > 64 then 'tenant: must be at most 64 bytes'
        when t ~ unfit then 'tenant: must not contain control characters'
        when octet_length(rk) > 320 then 'recipient_key: must be at most 320 bytes'
        when rk ~ unfit then 'recipient_key: must not contain control characters'
        when rk ~ blank then 'recipient_key: must not be empty or blank'
        when not schedule.send_at between '0001-01-01 00:00:00.000001+00' and '9999-12-31 23:59:59.999999+00'
            then 'send_at: must be between the years 1 and 9999'
        when not schedule.expires_at between '0001-01-01 00:00:00.000001+00' and '9999-12-31 23:59:59.999999+00'
            then 'expires_at: must be between the years 1 and 9999'
        when schedule.send_at is not null and wait <> 0 then 'delay: must not be given together with send_at'
        when wait < 0 then 'delay: must not be negative'
        when wait > 365 * 86400 * 1000000.0 then 'delay: must be at most 365 days'
        when p not between 1 and 3 then 'priority: must be low (1), normal (2) or high (3)'
        when most not between 1 and 1000 then 'max_attempts: must be between 1 and 1000'
        when policy not in ('retry', 'park') then 'on_ambiguous: must be "retry" or "park"'
        when schedule.payload is null or schedule.payload = '' then 'payload: must be a JSON value'
        when octet_length(schedule.payload) > 65536 then 'payload: must be at most 65536 bytes'
    end;
    if detail is not null then
        return next;
        return;
    end if;
    begin
        canonical := {{.Schema}}.canonical_payload(schedule.payload::json, 1);
    exception
        when sqlstate 'NQ001' then
            detail := 'payload: ' || sqlerrm;
        when numeric_value_out_of_range then
            detail := 'payload: must not contain numbers outside a double''s range';
        when data_exception or statement_too_complex then
            detail := 'payload: must be valid JSON without U+0000 and lone surrogates';
    end;
    if detail is not null then
        return next;
        return;
    end if;

    for round in 1 .. 5 loop
        select s.due_at, case when s.due_at > statement_timestamp() + interval '8760 hours' then 'send_at: must be at most 365 days ahead'
                              when schedule.expires_at <= greatest(s.due_at, statement_timestamp()) then 'expires_at: must be after the due time' end as fault
          into made
          from (select coalesce(schedule.send_at, statement_timestamp() + wait::bigint * interval '1 microsecond') as due_at) s;
        if made.fault is null then
            with fresh as (
                insert into {{.Schema}}.notifications as n (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel,
                    payload, priority, scheduled_at, expires_at, max_attempts, on_ambiguous, created_at)
                select (lpad(to_hex(c.us / 1000), 12, '0') || to_hex(28672 + (c.us % 1000) * 4096 / 1000) || '8000'
                        || right(gen_random_uuid()::text, 12))::uuid, t, k,
                       {{.Schema}}.request_fingerprint(schedule.channel, wait::bigint, schedule.send_at, schedule.expires_at, most, policy, canonical, p, r),
                       r, rk, schedule.channel, schedule.payload::json, p, made.due_at, schedule.expires_at, most, (policy = 'park')::integer,
                       statement_timestamp()
                  from (select (extract(epoch from statement_timestamp()) * 1000000)::bigint as us) c
                on conflict (tenant, idempotency_key) do nothing
                returning n.*
            ), queued as (
                insert into {{.Schema}}.notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous, updated_at)
                select f.id, f.tenant, f.channel, f.priority, greatest(f.scheduled_at, f.created_at), f.expires_at, f.max_attempts, f.on_ambiguous, f.created_at
                  from fresh f
            )
            select f.id into id from fresh f;
            if id is not null then
                replayed := false;
                error := null;
                return next;
                return;
            end if;
        end if;
        select n.id, n.request_fingerprint in ('',
                   {{.Schema}}.request_fingerprint(schedule.channel, wait::bigint, schedule.send_at, schedule.expires_at, most, policy, canonical, p, r),
                   {{.Schema}}.request_fingerprint(schedule.channel, wait::bigint, schedule.send_at, schedule.expires_at,
                       coalesce(schedule.max_attempts, n.max_attempts), coalesce(schedule.on_ambiguous, case n.on_ambiguous when 1 then 'park' else 'retry' end),
                       canonical, p, r)) as same
          into found_job
          from {{.Schema}}.notifications n
         where n.tenant = t and n.idempotency_key = k;
        if found_job.id is not null then
            if found_job.same then
                perform pg_logical_emit_message(true, 'notifyq', '');
                id := found_job.id;
                replayed := true;
                error := null;
            else
                error := 'key_reused';
                detail := 'idempotency_key: belongs to another request';
            end if;
            return next;
            return;
        elsif made.fault is not null then
            detail := made.fault;
            return next;
            return;
        end if;
    end loop;
    raise exception 'keys were taken and freed again 5 times';
end $$;

drop function {{.Schema}}.schedule_json, {{.Schema}}.enqueue, {{.Schema}}.request_member, {{.Schema}}.escape_unprintable,
    {{.Schema}}.parse_recipient, {{.Schema}}.clean_recipient;
