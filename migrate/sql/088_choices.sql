-- A job that names only an address waits until a worker has read the sign-ups that may have an opt-out for it.
-- The suppression list is ordered by the real time of an opt-out, which a sign-up's changed_at is not.

---- step: add notice_requests.opt_outs_kept ----
-- True once a worker has stored the opt-outs of new_users, as preferences or as hashes. Otherwise null.
alter table {{.Schema}}.notice_requests add column if not exists opt_outs_kept boolean;

---- step: add user_contacts.vacated_at ----
-- When a later owner gave up a past address. The unsubscribe entries between removed_at and then are not this user's.
alter table {{.Schema}}.user_contacts add column if not exists vacated_at timestamptz;

---- step: index whether any sign-up is unread ----
-- Every claim asks that while a sign-up has an opt-out. num_nonnulls() keeps its plan off notice_requests_any_sign_up.
create index concurrently if not exists notice_requests_any_unread on {{.Schema}}.notice_requests ((array[tenant]))
    where num_nonnulls(ended_at, opt_outs_kept) = 0 and jsonb_typeof(new_users) = 'array';

---- step: build user_preferences_listed ----
-- The last conditions are always true. They keep a tenant's list from reading the index of all tenants, and claims from sorting either.
create index concurrently if not exists user_preferences_listed on {{.Schema}}.user_preferences ((greatest(source_at, changed_at)))
    where not enabled and channel <> '' and greatest(source_at, changed_at) is not null;

---- step: build user_preferences_tenant_listed ----
create index concurrently if not exists user_preferences_tenant_listed on {{.Schema}}.user_preferences (tenant, (greatest(source_at, changed_at)))
    where not enabled and greatest(source_at, changed_at) is not null;

---- step: create find_unread_opt_outs() ----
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

---- step: grant find_unread_opt_outs() ----
-- It has its caller's privileges, and every role that reads users may run a worker.
do $$
declare grantee text;
begin
    for grantee in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end from pg_class c, aclexplode(c.relacl) a
                    where c.oid = '{{.Schema}}.users'::regclass and a.privilege_type = 'SELECT' and a.grantee <> c.relowner loop
        execute format('grant execute on function {{.Schema}}.find_unread_opt_outs(text[], text[]) to %s', grantee);
    end loop;
end $$;
