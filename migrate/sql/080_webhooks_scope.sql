-- Lets a tenant's key have the scope webhooks.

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
    allowed constant text[] := array['schedule', 'read', 'reveal', 'operate', 'users', 'webhooks'];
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
        raise invalid_parameter_value using message = 'new_scopes must be one or more of schedule, read, reveal, operate, users and webhooks';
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

---- step: mark change_tenant_key() ----
-- This tells a schema-only dump from one of the previous version.
comment on function {{.Schema}}.change_tenant_key(text, text, text, bytea, text[], bigint, text, text) is 'changed in notifyq schema 80';

---- create above / drop below ----

comment on function {{.Schema}}.change_tenant_key(text, text, text, bytea, text[], bigint, text, text) is null;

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
