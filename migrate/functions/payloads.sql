-- Large and sensitive payloads


-- Returns the maximum size of a channel's payloads, in bytes.
create or replace function {{.Schema}}.payload_limit(channel text) returns integer
    language plpgsql stable set search_path = pg_catalog, pg_temp
as $$
declare
    configured integer;
begin
    select c.max_payload_bytes into configured from {{.Schema}}.channel_states c where c.channel = payload_limit.channel;
    return coalesce(configured, case payload_limit.channel when 'EMAIL' then 10485760 else 65536 end);
end $$;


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
        if exists (select from {{.Schema}}.tenant_limits l where l.tenant = t and l.moved_at is not null) then
            raise sqlstate 'NQ004' using message = 'tenant: has moved to another database';
        elsif exists (select from {{.Schema}}.tenant_purges p where p.tenant = t and p.finished_at is null) then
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


-- Splits a valid payload into n + 1 texts around n referenced contents, like content.Parse. Both are null if a reference
-- is malformed.
create or replace function {{.Schema}}.payload_references(payload text, out texts text[], out hashes text[])
    language plpgsql immutable set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
declare
    member constant text := '\s*"[$]contentRef"\s*:';
    id constant text := '\s*"[0-9a-f]{64}"\s*';
    item constant text := '(?:' || id || '|\s*[{]\s*"text"\s*:\s*"(?:[^"\\]|\\.)*"\s*[}]\s*)';
    reference constant text := '[{]' || member || '(?:' || id || '|\s*\[' || item || '(?:,' || item || ')*\]\s*)[}]';
    around text[] := array[payload];
    pending text;
    ref record;
    part json;
begin
    if strpos(payload, '"$contentRef"') = 0 then
        select around, '{}' into texts, hashes;
        return;
    end if;
    around := regexp_split_to_array(payload, reference);
    if exists (select from unnest(around) a where a ~ ('[{,]' || member)) then
        return;
    end if;
    select '{}', '{}', around[1] into texts, hashes, pending;
    for ref in select m.found[1]::json -> '$contentRef' as value, m.n
                 from regexp_matches(payload, reference, 'g') with ordinality m (found, n) loop
        pending := pending || '"';
        for part in select json_array_elements(case json_typeof(ref.value) when 'array' then ref.value else json_build_array(ref.value) end) loop
            if json_typeof(part) = 'string' then
                texts := array_append(texts, pending);
                hashes := array_append(hashes, part #>> '{}');
                pending := '';
            else
                pending := pending || left(substr((part -> 'text')::text, 2), -1);
            end if;
        end loop;
        pending := pending || '"' || around[ref.n + 1];
    end loop;
    texts := array_append(texts, pending);
end $$;


-- Cuts JSON text before and after its longest strings. Escapes are masked so that only real quotes remain.
create or replace function {{.Schema}}.split_payload(payload text, max_strings integer) returns setof text
    language plpgsql immutable set search_path = pg_catalog, pg_temp
as $$
declare
    bytes bytea := convert_to(payload, 'UTF8');
    masked text := replace(replace(payload, repeat(chr(92), 2), '__'), chr(92) || '"', '__');
    done integer := 0;
    string record;
begin
    for string in
        with token as (
            select s.size, (sum(s.size + 1) over (order by s.n) - s.size - 1)::integer as start
              from (select octet_length(s.token) as size, s.n from string_to_table(masked, '"') with ordinality s (token, n)) s
        )
        select * from (select * from token where size >= 1024 order by size desc, start limit max_strings) longest order by start
    loop
        return next convert_from(substr(bytes, done + 1, string.start - done), 'UTF8');
        return next convert_from(substr(bytes, string.start + 1, string.size), 'UTF8');
        done := string.start + string.size;
    end loop;
    return next convert_from(substr(bytes, done + 1), 'UTF8');
end $$;


-- Returns the manifest of a valid payload, or null if it needs none, and locks the contents that it references. With
-- save, it also stores the payload's own contents.
create or replace function {{.Schema}}.pack_payload(tenant text, channel text, payload json, save boolean, out manifest json, out fault text)
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    t text := coalesce(pack_payload.tenant, '');
    parsed record := {{.Schema}}.payload_references(payload::text);
    texts text[] := '{}';
    hashes text[] := '{}';
    pending text := '';
    total bigint := 0;
    size integer;
    piece text;
    digest text;
begin
    if parsed.texts is null then
        fault := 'payload: must use $contentRef as an object''s only member, with a content ID or an array of IDs and {"text": ...} objects';
    elsif cardinality(parsed.hashes) > 50 then
        fault := 'payload: must reference at most 50 contents';
    end if;
    if fault is not null or (parsed.texts[1] = payload::text and octet_length(payload::text) <= 65536) then
        return;
    end if;
    for i in 1 .. cardinality(parsed.texts) loop
        total := total + octet_length(parsed.texts[i]);
        for piece in select {{.Schema}}.split_payload(parsed.texts[i], greatest(32 - cardinality(hashes), 0)) loop
            if octet_length(piece) < 1024 then
                pending := pending || piece;
                continue;
            end if;
            digest := encode(sha256(convert_to(t || chr(10) || piece, 'UTF8')), 'hex');
            select texts || pending, hashes || digest, '' into texts, hashes, pending;
            continue when not save;
            perform from {{.Schema}}.contents c where c.hash = digest and c.tenant = t for key share;
            if not found then
                insert into {{.Schema}}.contents (tenant, hash, data) values (t, digest, piece);
            end if;
        end loop;
        digest := parsed.hashes[i];
        exit when digest is null;
        select octet_length(c.data) into size from {{.Schema}}.contents c where c.hash = digest and c.tenant = t for key share;
        if not found then
            fault := 'payload: must reference only stored content; store it again if it has expired';
            return;
        end if;
        select texts || pending, hashes || digest, '', total + size into texts, hashes, pending, total;
    end loop;
    size := {{.Schema}}.payload_limit(channel);
    if total > size then
        fault := format('payload: must be at most %s bytes, including referenced content', size);
    else
        manifest := json_build_object('bytes', total, 'contents', hashes, 'texts', texts || pending);
    end if;
end $$;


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
