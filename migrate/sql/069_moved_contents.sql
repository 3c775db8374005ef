-- store_content() refuses a tenant that has moved. Its callers can already read tenant_limits, which has the tenant's caps.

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

---- step: mark store_content() ----
-- This tells a schema-only dump from one of the previous version.
comment on function {{.Schema}}.store_content(text, text) is 'changed in notifyq schema 69';

---- create above / drop below ----

-- The function stays, because it also works on the previous version.
comment on function {{.Schema}}.store_content(text, text) is null;
