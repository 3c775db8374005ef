-- An event can name its endpoints.

---- step: create try_send_webhook() for text with endpoints ----
-- These overloads narrow the subscribers to the named endpoints. The older forms cannot share this one's body, because their callers
-- may neither execute it nor read the names.
create or replace function {{.Schema}}.try_send_webhook(tenant text, topic text, data text, id uuid, endpoints text[])
    returns table (event_id uuid, deliveries integer, error_code text, error text)
    language plpgsql set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
    set enable_seqscan = off set enable_bitmapscan = off
as $$
declare
    -- Variables would otherwise inherit the collation of the arguments, which may not support patterns.
    event_tenant constant text collate "C" := tenant;
    event_topic constant text collate "C" := coalesce(topic, '');
    names constant text[] collate "C" := endpoints;
    -- This is as in check_job().
    controls constant text collate "C" := '[\u0001-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]';
    own_topics constant text[] collate "C" := '{
        notification.sent, notification.failed, notification.dead_lettered, notification.delivered, notification.bounced,
        notification.complained, notification.dropped, request.finished, suppression.added, suppression.removed, webhook.test}';
    moment constant timestamptz := statement_timestamp();
    now_us constant bigint := extract(epoch from moment) * 1000000;
    is_object boolean;
    event_body bytea;
    id_suffix bytea;
    subscriber text;
begin
    deliveries := 0;
    error := case
        when event_tenant is null then 'tenant: must not be null; the default tenant is '''''
        when octet_length(event_tenant) > 64 then 'tenant: must be at most 64 bytes'
        when event_tenant ~ controls then 'tenant: must not contain control characters'
        when octet_length(event_topic) > 255 or event_topic !~ '^[A-Za-z0-9][A-Za-z0-9_.:/-]*$'
            then 'topic: must have 1 to 255 letters, digits, ''_'', ''.'', '':'', ''/'' and ''-'', and start with a letter or digit'
        when event_topic = any(own_topics) or starts_with(event_topic, 'notifyq.') then 'topic: must not be a topic reserved by notifyq'
        when octet_length(data) > 262144 then 'data: must be at most 256 KiB'
        -- An aggregate of no rows is null, and must not select every subscriber.
        when names is null then 'endpoints: must not be null; pass ''{}'' for no endpoint, or omit the argument for all'
        when cardinality(names) > 1000 then 'endpoints: must have at most 1,000 names'
    end;

    if error is null then
        begin
            is_object := json_typeof(data::json) = 'object';
        exception when data_exception or statement_too_complex then
            is_object := false;
        end;
        if is_object is not true then
            error := 'data: must be a JSON object';
        end if;
    end if;

    if error is not null then
        error_code := '22023';
    elsif exists (select from {{.Schema}}.tenant_limits l where l.tenant = event_tenant and l.moved_at is not null) then
        error_code := 'NQ004';
        error := 'tenant: has moved to another database';
    elsif exists (select from {{.Schema}}.tenant_purges p where p.tenant = event_tenant and p.finished_at is null) then
        error_code := 'NQ003';
        error := 'tenant: is being purged';
    end if;

    if error is not null then
        return next;
        return;
    end if;

    event_id := coalesce(nullif(id, '00000000-0000-0000-0000-000000000000'),
                         (lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000)
                          || right(gen_random_uuid()::text, 17))::uuid);

    -- The relay adds the tenant to this object, so the data must not be the object itself.
    event_body := convert_to(format('{"eventId":"%s","type":"%s","timestamp":"%s","data":%s}', event_id, event_topic,
                                    to_char(moment at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"'), data), 'UTF8');

    -- notifyq's own events have IDs of version 8. Without the suffix, the same ID here would block or replace their deliveries.
    id_suffix := case substr(event_id::text, 15, 1) when '8' then decode('01', 'hex') else '' end;

    -- The order keeps two calls with the same ID from deadlocking.
    for subscriber in
        select w.id from {{.Schema}}.tenant_endpoints w
         where w.tenant = event_tenant
           and (w.name = any(names) or w.id = any(names)) is true
           and exists (select from unnest(w.topics) t
                        where t in (event_topic, '@application')
                           or right(t, 1) = '*' and starts_with(event_topic, left(t, -1))
                              and not exists (select from unnest(own_topics) o where starts_with(o, left(t, -1))))
         order by w.id || ''
    loop
        -- The ID is one of deliveryIDsSQL in internal/store.
        insert into {{.Schema}}.webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
        values (encode(substr(uuid_send(event_id), 1, 6)
                       || substr(sha256(uuid_send(event_id) || uuid_send(subscriber::uuid) || id_suffix), 1, 10), 'hex')::uuid,
                event_id, subscriber, moment, moment, event_topic, '', event_body)
        on conflict do nothing;
        deliveries := deliveries + found::integer;
    end loop;
    return next;
end $$;

---- step: create send_webhook() for text with endpoints ----
create or replace function {{.Schema}}.send_webhook(tenant text, topic text, data text, id uuid, endpoints text[]) returns integer
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    result record;
begin
    select * into result from {{.Schema}}.try_send_webhook(tenant, topic, data, id, endpoints);
    if result.error is not null then
        raise using errcode = result.error_code, message = result.error;
    end if;
    return result.deliveries;
end $$;

---- step: create try_send_webhook() for json with endpoints ----
create or replace function {{.Schema}}.try_send_webhook(tenant text, topic text, data json, id uuid, endpoints text[])
    returns table (event_id uuid, deliveries integer, error_code text, error text)
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    return query select * from {{.Schema}}.try_send_webhook(tenant, topic, data::text, id, endpoints);
end $$;

---- step: create send_webhook() for json with endpoints ----
create or replace function {{.Schema}}.send_webhook(tenant text, topic text, data json, id uuid, endpoints text[]) returns integer
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    return {{.Schema}}.send_webhook(tenant, topic, data::text, id, endpoints);
end $$;

---- step: create try_send_webhook() for jsonb with endpoints ----
create or replace function {{.Schema}}.try_send_webhook(tenant text, topic text, data jsonb, id uuid, endpoints text[])
    returns table (event_id uuid, deliveries integer, error_code text, error text)
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    max_bytes constant integer := 262144;
    too_large constant text := 'data: must be at most 256 KiB';
begin
    data := data #> '{}'; -- decompresses a stored value
    if pg_column_size(data) > 6 * max_bytes + 8 then
        error := too_large;
    else
        select case when m.too_deep then 'data: must be nested at most 256 deep' when m.digits > max_bytes then too_large end
          into error
          from {{.Schema}}.measure_json(data, 256) m;
    end if;

    if error is null then
        return query select * from {{.Schema}}.try_send_webhook(tenant, topic, data::text, id, endpoints);
    else
        return query select null::uuid, 0, '22023', error;
    end if;
end $$;

---- step: create send_webhook() for jsonb with endpoints ----
create or replace function {{.Schema}}.send_webhook(tenant text, topic text, data jsonb, id uuid, endpoints text[]) returns integer
    language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    result record;
begin
    select * into result from {{.Schema}}.try_send_webhook(tenant, topic, data, id, endpoints);
    if result.error is not null then
        raise using errcode = result.error_code, message = result.error;
    end if;
    return result.deliveries;
end $$;

---- step: grant the overloads with endpoints ----
-- Each gets exactly the grantees of its form without endpoints. Default privileges may have given it others.
do $$
declare
    overload record;
    g record;
begin
    for overload in select format(f, t, '')::regprocedure as original, format(f, t, ', text[]')::regprocedure as named
                      from unnest(array['{{.Schema}}.send_webhook(text, text, %s, uuid%s)', '{{.Schema}}.try_send_webhook(text, text, %s, uuid%s)']) f,
                           unnest(array['text', 'json', 'jsonb']) t loop
        for g in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
                   from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
                  where p.oid = overload.named and a.grantee <> p.proowner loop
            execute format('revoke execute on function %s from %s cascade', overload.named, g.grantee);
        end loop;

        for g in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
                   from pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
                  where p.oid = overload.original loop
            execute format('grant execute on function %s to %s', overload.named, g.grantee);
        end loop;
    end loop;
end $$;
