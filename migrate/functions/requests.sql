-- Requests and recipients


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


-- Mirrors strconv.Quote for text without control characters. chr(92) is a backslash.
create or replace function {{.Schema}}.quote_text(value text) returns text
    language plpgsql immutable strict
as $$
begin
    value := '"' || replace(replace(value, chr(92), chr(92) || chr(92)), '"', chr(92) || '"') || '"';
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


-- Normalizes the channel and recipient of a decoded job or fallback.
create or replace function {{.Schema}}.resolve_recipient(job jsonb, job_tenant text, job_key text) returns jsonb
    language plpgsql
as $$
declare
    job_channel text := job ->> 'channel';
    served text[];
    cleaned record;
    parsed record;
begin
    -- Case is ignored if that matches exactly one known channel. The channels of an existing job count as known, so
    -- that a replay works while no worker is running.
    if job_channel not in ('EMAIL', 'SMS', 'PUSH') then
        if has_column_privilege('{{.Schema}}.workers', 'channels', 'select') then
            served := array(select unnest(w.channels) from {{.Schema}}.workers w);
        end if;
        select case count(distinct known) when 1 then min(known) else job_channel end into job_channel
          from unnest(array['EMAIL', 'SMS', 'PUSH'] || served
                   || (select array[n.channel, (select f.channel from {{.Schema}}.notifications f where f.tenant = n.tenant and f.id = n.fallback_id)]
                         from {{.Schema}}.notifications n where n.tenant = coalesce(job_tenant, '') and n.idempotency_key = job_key)) known
         where lower(known collate "C") = lower(job_channel collate "C");
    end if;
    cleaned := {{.Schema}}.clean_recipient(job_channel, job ->> 'recipient');
    parsed := {{.Schema}}.parse_recipient(job_channel, cleaned.clean);
    return job || jsonb_build_object('channel', job_channel, 'recipient', parsed.recipient, 'given_recipient', cleaned.clean,
        'recipient_key', coalesce(job ->> 'recipient_key', parsed.address), 'recipient_rule', coalesce(cleaned.rule, parsed.rule));
end $$;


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
            when '.' || local_part || '.' ~ '[]["(),:;\\]|[.][.]' and local_part !~ '^"(?=[.]|.*[.][."])[^]["(),:;\\]+"$'
                then 'has invalid characters before the @'
            when '.' || domain_part || '.' ~ '[!-,/:-@[-`{-~]|[-.][.]|[.]-|[^.]{64}' then 'must have a valid domain after the @'
        end;
    end if;
end $$;
