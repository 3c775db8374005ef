-- Large and shared content. The payload column of a packed job holds a manifest, which lists rows of the contents table;
-- see internal/wire/content.

---- step: create contents ----
-- data is a part of a payload's JSON text. hash is not unique, so that transactions that store the same content never
-- wait for each other. keep_until protects an upload that no job uses yet.
create table if not exists {{.Schema}}.contents (
    id         uuid primary key default gen_random_uuid(),
    keep_until timestamptz,
    tenant     text collate "C" not null,
    hash       text collate "C" not null,
    data       text not null
);
create index if not exists contents_hash on {{.Schema}}.contents (hash);

---- step: add notification columns ----
-- legacy is true for a job that an earlier release stored. This release writes null, which takes no space.
-- A packed job has 4 added to on_ambiguous, because earlier releases copy that column to the queue when they redrive.
alter table {{.Schema}}.notifications
    add column if not exists legacy boolean default true,
    drop constraint if exists notifications_on_ambiguous,
    add constraint notifications_on_ambiguous check (on_ambiguous between 0 and 7) not valid;

---- step: reject claims of packed jobs by earlier releases ----
-- Their workers would send the manifest. Only a worker that can load content copies its token to feature_claim.
-- Their lease recovery does not recognize park next to another flag, and would requeue an at-most-once job. The second
-- condition identifies that recovery by its error text. It exempts a redriven job, which keeps the text until its first
-- attempt ends.
alter table {{.Schema}}.notification_queue
    add column if not exists feature_claim uuid,
    drop constraint if exists job_needs_newer_worker,
    add constraint job_needs_newer_worker
        check (on_ambiguous < 2 or (status = 0 or feature_claim is not distinct from claim_token)
            and (on_ambiguous & 1 = 0 or attempt_count = status or last_error <> 'the claim expired before an outcome was recorded')) not valid;

---- step: add max_payload_bytes ----
-- The channel's payload limit in the SQL functions.
alter table {{.Schema}}.channel_states
    add column if not exists max_payload_bytes integer,
    drop constraint if exists channel_states_max_payload_bytes,
    add constraint channel_states_max_payload_bytes check (max_payload_bytes between 65536 and 41943040);

---- step: show the policy of packed jobs in notification_jobs ----
do $$ begin
    execute 'create or replace view {{.Schema}}.notification_jobs as '
        || replace(pg_get_viewdef('{{.Schema}}.notification_jobs'::regclass), 'CASE n.on_ambiguous', 'CASE n.on_ambiguous & 1');
end $$;

---- step: create payload_limit() ----
create or replace function {{.Schema}}.payload_limit(channel text) returns integer
    language plpgsql stable set search_path = pg_catalog, pg_temp
as $$
declare
    configured integer;
begin
    select c.max_payload_bytes into configured from {{.Schema}}.channel_states c where c.channel = payload_limit.channel;
    return coalesce(configured, case payload_limit.channel when 'EMAIL' then 10485760 else 65536 end);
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
begin
    if coalesce(octet_length(content), 0) not between 1 and 41943040 then
        raise invalid_parameter_value using message = 'content: must be 1 to 41943040 bytes';
    elsif octet_length(t) > 64 or t ~ '[[:cntrl:]]' then
        raise invalid_parameter_value using message = 'tenant: must be at most 64 bytes, without control characters';
    end if;
    select c.id into stored from {{.Schema}}.contents c where c.hash = digest and c.tenant = t limit 1 for key share;
    if stored is null then
        insert into {{.Schema}}.contents (keep_until, tenant, hash, data) values (needed + interval '1 hour', t, digest, encoded);
    else
        update {{.Schema}}.contents c set keep_until = needed + interval '1 hour'
         where c.id = stored and (c.keep_until is null or c.keep_until < needed);
    end if;
    return digest;
end $$;

---- step: create payload_references() ----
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

---- step: create split_payload() ----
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

---- step: create pack_payload() ----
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

---- step: grant contents ----
-- Privileges follow those on notifications and schedule(), so that an upgrade needs no new grants. A role that schedules
-- jobs must also be able to lock contents and read its channel's limit.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.notifications'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.contents to %s', g.privilege_type, g.grantee);
        if g.privilege_type = 'INSERT' and not has_table_privilege(g.grantee, '{{.Schema}}.notifications', 'UPDATE') then
            execute format('grant update (keep_until) on {{.Schema}}.contents to %s', g.grantee);
            execute format('grant select (channel, max_payload_bytes) on {{.Schema}}.channel_states to %s', g.grantee);
        end if;
    end loop;
    for g in select a.grantee::regrole as grantee
               from pg_proc p, aclexplode(p.proacl) a
              where p.oid = '{{.Schema}}.schedule'::regproc and a.grantee not in (0, p.proowner) loop
        execute format('grant execute on function {{.Schema}}.payload_limit, {{.Schema}}.store_content, {{.Schema}}.payload_references, '
            || '{{.Schema}}.split_payload, {{.Schema}}.pack_payload to %s', g.grantee);
    end loop;
end $$;

---- step: build notifications_contents ----
-- Finds the jobs that use a content. It follows the manifest, so erasure and retention by any release keep it correct.
create index concurrently if not exists notifications_contents on {{.Schema}}.notifications using gin (((payload -> 'contents')::jsonb))
    with (fastupdate = off) where on_ambiguous >= 4;

---- create above / drop below ----

drop index {{.Schema}}.notifications_contents;
drop function {{.Schema}}.pack_payload, {{.Schema}}.split_payload, {{.Schema}}.payload_references, {{.Schema}}.store_content,
    {{.Schema}}.payload_limit;
alter table {{.Schema}}.channel_states drop column max_payload_bytes;
alter table {{.Schema}}.notification_queue drop column feature_claim;
alter table {{.Schema}}.notifications
    drop column legacy,
    drop constraint notifications_on_ambiguous,
    add constraint notifications_on_ambiguous check (on_ambiguous between 0 and 1);
drop table {{.Schema}}.contents;
