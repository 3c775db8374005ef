-- A request of notify_json() that names no priority gets that of its category.

---- step: add inherits_priority to notice_requests ----
-- A notice's fingerprint has only the priority that its caller named.
alter table {{.Schema}}.notice_requests add column if not exists inherits_priority boolean;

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

---- create above / drop below ----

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
                when notice -> 'sensitive' = 'true' then 'sensitive: is not supported in SQL; use schedule_json'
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
        -- The times keep their text, because local needs their offsets.
        insert into {{.Schema}}.notice_requests (id, created_at, next_attempt_at, priority, replaces, tenant, idempotency_key, category, template,
            group_name, user_ids, new_users, options)
        values ((lpad(to_hex(now_us / 1000), 12, '0') || to_hex(28672 + (now_us % 1000) * 4096 / 1000) || right(gen_random_uuid()::text, 17))::uuid,
                moment, moment, coalesce(notice ->> 'priority', '2')::smallint, notice @> '{"replace": true}', request_tenant,
                notice ->> 'idempotency_key', request_category, coalesce(nullif(notice ->> 'template', ''), request_category), request_group,
                array(select jsonb_array_elements_text(request -> 'to')), new_users,
                request - '{idempotencyKey,category,to,template,priority,group,replace,sensitive,tenant,newUsers}'::text[]);
    end if;
    return next;
end $$;

alter table {{.Schema}}.notice_requests drop column inherits_priority;
