-- Sign-ups


-- Finds users who were just missed. It returns each one's distinct entries in the requests of notify_json(), oldest first. It then
-- returns a null entry for each one who is stored by now. In that order, a user whom a worker stores meanwhile cannot be missed twice.
--
-- With locking, an erasure of those users waits until the transaction ends. A session that could not store them gets no entries.
-- If locking is null, the caller asks only whether there is a row, so the search ends at the first request.
create or replace function {{.Schema}}.find_sign_ups(of_tenant text, ids text[], locking boolean) returns table (user_id text, entry text)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = on set jit = off
    set enable_sort = off set enable_hashagg = on set plan_cache_mode = force_generic_plan
as $$
declare
    may_store constant boolean := has_table_privilege('{{.Schema}}.notice_requests', 'select')
        and has_table_privilege('{{.Schema}}.notice_requests', 'update') and has_table_privilege('{{.Schema}}.users', 'insert')
        and not pg_is_in_recovery() and not (locking is true and current_setting('transaction_read_only')::boolean);
    requests uuid[];
    user_ids text[];
    entries text[];
    locked_entries text[];
begin
    if may_store and locking is null then
        return query
        select null::text, null::text from {{.Schema}}.notice_requests r
         where array[r.tenant] && array[of_tenant] and jsonb_path_query_array(r.new_users, '$[*].id') ?| ids and r.new_users is not null
         limit 1;
    elsif may_store then
        -- Thousands of requests may repeat a user who cannot be stored. Hashing merges them before anything is unpacked or sorted.
        select array_agg(e.request), array_agg(e.id order by e.created_at, e.id, e.entry), array_agg(e.entry order by e.created_at, e.id, e.entry)
          into requests, user_ids, entries
          from (select (array_agg(r.id))[1] as request, min(r.created_at) as created_at, u.value ->> 'id' as id, u.value::text as entry
                  from (select (array_agg(r.id))[1] as id, min(r.created_at) as created_at, r.new_users
                          from (select r.id, r.created_at, r.new_users from {{.Schema}}.notice_requests r
                                 where array[r.tenant] && array[of_tenant] and jsonb_path_query_array(r.new_users, '$[*].id') ?| ids
                                   and r.new_users is not null offset 0) r
                         where r.created_at > coalesce((select max(p.started_at) from {{.Schema}}.tenant_purges p where p.tenant = of_tenant),
                                                       '-infinity')
                         group by r.new_users) r,
                       jsonb_array_elements(r.new_users) u
                 where u.value ->> 'id' = any(ids)
                 group by u.value offset 0) e
         where not exists (select from {{.Schema}}.users u where u.tenant = of_tenant and u.id = e.id offset 0);
    end if;

    if requests is not null and locking then
        select array_agg(u.value::text) into locked_entries
          from (select distinct x.id from unnest(requests) x (id) order by x.id) x
         cross join lateral (select r.new_users from {{.Schema}}.notice_requests r where r.id = x.id for share) r
         cross join lateral jsonb_array_elements(r.new_users) u
         where u.value ->> 'id' = any(ids);

        -- An erasure may have removed an entry before we got its lock. Those that were added since then have no lock.
        if (locked_entries @> entries) is not true
           or exists (select from unnest(user_ids) x (id),
                             lateral (select from {{.Schema}}.users u where u.tenant = of_tenant and u.id = x.id offset 0) u) then
            return query
            select f.user_id, f.entry from {{.Schema}}.find_sign_ups(of_tenant, ids, false) f where f.entry is null or f.entry = any(entries);
            return;
        end if;
    end if;

    return query select * from unnest(user_ids, entries);
    return query
    select x.id, null::text from unnest(ids) x (id)
     where exists (select from {{.Schema}}.users u where u.tenant = of_tenant and u.id = x.id and not u.erasing offset 0);
end $$;


-- Returns the distinct opt-outs in the sign-ups of some users, as a JSON array. It returns an empty text if there is none, and to a
-- role that cannot read the requests. Call it in a statement without tables, because Citus would otherwise run it on a shard.
--
-- coalesce() keeps the plan off notice_requests_new_ids, which also has the sign-ups without an opt-out. With index scans,
-- a plan from an empty table would read all of a B-tree.
create or replace function {{.Schema}}.find_waiting_opt_outs(tenants text[], ids text[]) returns text
    language plpgsql stable set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = on set jit = off
    set enable_indexscan = off set enable_sort = off set enable_hashagg = on set plan_cache_mode = force_generic_plan
as $$
begin
    if not has_table_privilege('{{.Schema}}.notice_requests', 'select') then
        return '';
    end if;

    -- Every notice calls this function, and starting the next statement would be a tenth of its cost.
    perform from {{.Schema}}.notice_requests r
      where array[r.tenant] && tenants and coalesce(r.new_users, '[]') @> '[{"preferences": [{"enabled": false}]}]'
        and jsonb_path_query_array(coalesce(r.new_users, '[]'), '$[*] ? (@.preferences[*].enabled == false).id') ?| ids
      limit 1;
    if not found then
        return '';
    end if;

    -- Applications repeat an entry in every request. Hashing merges those before anything is unpacked.
    return (
        select coalesce(jsonb_agg(o)::text, '')
          from (select r.tenant, u.value ->> 'id' as "user", p.value ->> 'category' as category, p.value ->> 'channel' as channel,
                       max(r.created_at) as "writtenAt"
                  from (select r.tenant, r.new_users, max(r.created_at) as created_at from {{.Schema}}.notice_requests r
                         where array[r.tenant] && tenants and coalesce(r.new_users, '[]') @> '[{"preferences": [{"enabled": false}]}]'
                           and jsonb_path_query_array(coalesce(r.new_users, '[]'), '$[*] ? (@.preferences[*].enabled == false).id') ?| ids
                         group by r.tenant, r.new_users) r,
                       jsonb_array_elements(r.new_users) u, jsonb_path_query(u.value, '$.preferences[*] ? (@.enabled == false)') p (value)
                 where u.value ->> 'id' = any(ids)
                   and not exists (select from {{.Schema}}.tenant_purges t where t.tenant = r.tenant and t.started_at >= r.created_at offset 0)
                 group by 1, 2, 3, 4) o);
end $$;


-- Returns a search key for each address in a JSON array. The spellings of an address share a key, but so may other addresses, so the
-- caller compares what it finds. A key has the ASCII letters and digits, which Punycode keeps. A phone number's has only the last six
-- digits, which its national form has too.
--
-- The index notice_requests_addresses stores the results, so rebuild it after a change.
create or replace function {{.Schema}}.address_keys(tenant text, addresses jsonb) returns text[]
    language plpgsql immutable parallel safe set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
declare
    keys text[] := '{}';
    address text collate "C";
begin
    for i in 0 .. jsonb_array_length(addresses) - 1 loop
        address := right(addresses ->> i, 512); -- normalize() takes quadratic time on combining marks
        address := replace(normalize(address), chr(304), 'i'); -- Go lowercases U+0130 to i
        address := regexp_replace(lower(address), '^.*<|mailto:|xn--([a-z0-9-]*-)?[a-z0-9]*', '\1', 'g');
        address := right(regexp_replace(address, '[^a-z0-9]+', '', 'g'), 100);
        if address is not null then
            keys := keys || (tenant || ' ' || coalesce(substring(address, '[0-9]{6}$'), address));
        end if;
    end loop;
    return keys;
end $$;


-- Finds the users who may have one of the canonical addresses, and whose opt-out waits in a sign-up. tenants has each address's
-- tenant. It also returns their requests, because one may have the opt-out and another the address. Of requests with the same users, it
-- returns the oldest and the newest. The comment of find_waiting_opt_outs() applies here too.
create or replace function {{.Schema}}.find_opting_out_users(tenants text[], addresses text[])
    returns table (of_tenant text, ids text[], requests uuid[])
    language plpgsql stable set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = on set jit = off
    set enable_indexscan = off set enable_sort = off set enable_hashagg = on set plan_cache_mode = force_generic_plan
as $$
declare
    wanted text[];
    keys text[];
begin
    for of_tenant, wanted in select x.tenant, array_agg(x.address) from unnest(tenants, addresses) x (tenant, address) group by x.tenant loop
        continue when not exists (
            select from {{.Schema}}.notice_requests r
             where array[r.tenant] && array[of_tenant] and coalesce(r.new_users, '[]') @> '[{"preferences": [{"enabled": false}]}]');

        keys := {{.Schema}}.address_keys(of_tenant, to_jsonb(wanted));
        ids := array(
            select u.id from (select k.tenant, k.ref from {{.Schema}}.user_contacts k where k.canonical = any(wanted) offset 0) k,
                   lateral (select u.id from {{.Schema}}.users u where u.ref = k.ref offset 0) u
             where k.tenant = of_tenant
             union
            select u.value ->> 'id'
              from (select r.new_users from {{.Schema}}.notice_requests r
                     where {{.Schema}}.address_keys(r.tenant, jsonb_path_query_array(coalesce(r.new_users, '[]'), '$[*].addresses.*')) && keys
                       and coalesce(r.new_users, '[]') <> '[]'
                     group by r.new_users) r,
                   jsonb_array_elements(r.new_users) u, jsonb_each_text(nullif(u.value -> 'addresses', 'null')) a,
                   lateral (select lower(a.value collate "C"), translate(lower(a.value collate "C"), '.@_+-', '') offset 0) l (address, plain)
             -- A request may have 1,000 users, so the key of a plain address is computed without a call.
             where case when l.address ~ '[^a-z0-9.@_+-]|xn--' or octet_length(l.address) > 100
                        then {{.Schema}}.address_keys(of_tenant, jsonb_build_array(a.value)) && keys
                        else of_tenant || ' ' || l.plain = any(keys) or of_tenant || ' ' || right(l.plain, 6) = any(keys) end);
        continue when ids = '{}';

        ids := array(select jsonb_path_query(nullif({{.Schema}}.find_waiting_opt_outs(array[of_tenant], ids), '')::jsonb, '$[*].user') #>> '{}');
        continue when ids = '{}';

        -- If all of a user's requests have ended, her opt-outs are stored or she stays unknown.
        select array_agg(distinct u.id) filter (where r.waits), array_agg(distinct r.oldest) || array_agg(distinct r.newest) into ids, requests
          from (select min(r.id::text collate "C")::uuid as oldest, max(r.id::text collate "C")::uuid as newest, r.new_users,
                       r.ended_at is null as waits
                  from {{.Schema}}.notice_requests r
                 where array[r.tenant] && array[of_tenant] and jsonb_path_query_array(r.new_users, '$[*].id') ?| ids and r.new_users is not null
                 group by r.new_users, r.ended_at is null) r,
               jsonb_to_recordset(r.new_users) u (id text)
         where u.id = any(ids);
        if ids is not null then
            requests := array(select distinct unnest(requests));
            return next;
        end if;
    end loop;
end $$;


-- Returns the positions of the canonical addresses that may have an opt-out in a sign-up that no worker has read. tenants has each
-- address's tenant. One request may have a user's address and another her opt-out, so the address leads to IDs, and those to opt-outs.
-- A request counts as a whole, because unpacking it is slow. The comment of find_waiting_opt_outs() applies here too.
create or replace function {{.Schema}}.find_unread_opt_outs(tenants text[], addresses text[]) returns setof integer
    language plpgsql stable set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = on set jit = off
    set enable_indexscan = off set enable_sort = off set enable_hashagg = on set plan_cache_mode = force_generic_plan
as $$
begin
    return query
    with wanted as materialized (
        select x.n::integer, x.tenant, x.address from unnest(tenants, addresses) with ordinality x (tenant, address, n)
    ), requests as materialized (
        select array_agg(w.n) as positions, w.tenant, r.id
          from wanted w, lateral (select {{.Schema}}.address_keys(w.tenant, jsonb_build_array(w.address)) offset 0) k (keys),
               lateral (select r.id from {{.Schema}}.notice_requests r
                         where {{.Schema}}.address_keys(r.tenant, jsonb_path_query_array(coalesce(r.new_users, '[]'), '$[*].addresses.*')) && k.keys
                           and coalesce(r.new_users, '[]') <> '[]' offset 0) r
         group by w.tenant, r.id
    ), owners as materialized (
        select q.positions, q.tenant, r.ids, r.unread from requests q,
               lateral (select array(select jsonb_path_query(r.new_users, '$[*].id') #>> '{}') as ids,
                               r.ended_at is null and r.opt_outs_kept is null as unread
                          from {{.Schema}}.notice_requests r where r.id = q.id offset 0) r
         union all
        select array[w.n], w.tenant, array[u.id], false from wanted w,
               lateral (select k.tenant, k.ref from {{.Schema}}.user_contacts k where k.canonical = w.address offset 0) k,
               lateral (select u.id from {{.Schema}}.users u where u.ref = k.ref offset 0) u
         where k.tenant = w.tenant
    )
    select unnest(o.positions)
      from owners o
     where exists (select from {{.Schema}}.notice_requests r
                    where array[r.tenant] && array[o.tenant] and coalesce(r.new_users, '[]') @> '[{"preferences": [{"enabled": false}]}]'
                      and jsonb_path_query_array(coalesce(r.new_users, '[]'), '$[*] ? (@.preferences[*].enabled == false).id') ?| o.ids
                      and (o.unread or r.ended_at is null and r.opt_outs_kept is not true) offset 0);
end $$;
