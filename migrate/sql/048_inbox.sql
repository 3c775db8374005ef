-- Retraction, scheduled inbox items, and selection of items by key, group and category.

---- step: add columns to user_notices ----
-- group_name is empty for a notice without a group, and null if an earlier release stored it.
-- scheduled_content is an item that is not shown yet. It moves to content once created_at has passed, so earlier releases never
-- show it early. sensitive_hash is a keyed hash of the contents that fingerprint omits.
alter table {{.Schema}}.user_notices
    add column if not exists group_name text collate "C",
    add column if not exists scheduled_content jsonb,
    add column if not exists retracted_at timestamptz,
    add column if not exists sensitive_hash bytea;

---- step: add notifications.unread_items ----
-- The count that the job's template has printed as .User.Unread, which every later attempt repeats.
alter table {{.Schema}}.notifications add column if not exists unread_items smallint;

---- step: build user_notices_key ----
-- The conditions keep other statements from choosing these indexes. Only rows that belong to no user have an empty category.
create index concurrently if not exists user_notices_key on {{.Schema}}.user_notices (key, tenant) where octet_length(category) > 0;

---- step: build user_notices_group ----
create index concurrently if not exists user_notices_group on {{.Schema}}.user_notices (group_name, tenant, ref, state, id) where group_name <> '';

---- step: build user_notices_category ----
create index concurrently if not exists user_notices_category on {{.Schema}}.user_notices (category, ref, state, id)
    where content is not null and category <> '';

---- step: build user_notices_ungrouped ----
create index concurrently if not exists user_notices_ungrouped on {{.Schema}}.user_notices (tenant) where content is not null and group_name is null;

---- step: build user_notices_scheduled ----
create index concurrently if not exists user_notices_scheduled on {{.Schema}}.user_notices (ref, created_at) where scheduled_content is not null;

---- step: build user_notices_scheduled_group ----
create index concurrently if not exists user_notices_scheduled_group on {{.Schema}}.user_notices (group_name, tenant)
    where scheduled_content is not null;

---- step: build user_notices_retracted ----
create index concurrently if not exists user_notices_retracted on {{.Schema}}.user_notices (ref, retracted_at) where retracted_at is not null;

---- step: create cap_room() ----
-- Returns how much more of a resource a tenant may store, which is negative above the cap, or null if it has no cap. With a
-- cap, other callers wait until the transaction ends, so that they count what it stores. Inbox items are exempt from that,
-- because applications write them in many of their own transactions.
create or replace function {{.Schema}}.cap_room(of_tenant text, cap text) returns bigint
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off
as $$
declare
    most bigint;
    used bigint;
begin
    select l.options ->> cap into most from {{.Schema}}.tenant_limits l
     where l.tenant = any(array[of_tenant, '']) and (l.options ? cap or l.options -> 'exempt' ? cap) order by l.tenant desc limit 1;
    if most is null or of_tenant = '' then
        return null;
    end if;
    if cap <> 'inboxItems' then
        perform pg_advisory_xact_lock(hashtextextended(concat_ws(' ', 'notifyq cap', '{{.Schema}}', cap, of_tenant), 0));
    end if;
    case cap
    when 'contentBytes' then
        select sum(octet_length(c.data)) into used from {{.Schema}}.contents c where c.tenant = of_tenant and c.tenant <> '';
    when 'policies' then
        select count(*) into used from {{.Schema}}.category_policies p where p.override and p.tenant = of_tenant;
    when 'pausedGroups' then
        select count(*) into used from {{.Schema}}.groups g where g.tenant = of_tenant and g.paused_at is not null;
    when 'redrives' then
        select count(*) into used from {{.Schema}}.redrives r where r.owner = of_tenant and r.owner <> '' and r.ended_at is null;
    when 'suppressions' then
        select count(*) into used from {{.Schema}}.suppressions s
         where s.tenant = of_tenant and s.tenant <> '' and s.reason = 'manual' and coalesce(s.expires_at, 'infinity') > statement_timestamp();
    when 'webhookEndpoints' then
        select count(*) into used from {{.Schema}}.tenant_endpoints e where e.tenant = of_tenant;
    when 'users' then
        select count(*) into used from {{.Schema}}.users u where u.tenant = of_tenant;
    when 'inboxItems' then
        select count(*) into used from (select coalesce(n.content, n.scheduled_content) is not null as item from {{.Schema}}.user_notices n
                                         where n.tenant = of_tenant offset 0) n where n.item;
    end case;
    return most - coalesce(used, 0);
end $$;

---- create above / drop below ----

create or replace function {{.Schema}}.cap_room(of_tenant text, cap text) returns bigint
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off
as $$
declare
    most bigint;
    used bigint;
begin
    select l.options ->> cap into most from {{.Schema}}.tenant_limits l
     where l.tenant = any(array[of_tenant, '']) and (l.options ? cap or l.options -> 'exempt' ? cap) order by l.tenant desc limit 1;
    if most is null or of_tenant = '' then
        return null;
    end if;
    if cap <> 'inboxItems' then
        perform pg_advisory_xact_lock(hashtextextended(concat_ws(' ', 'notifyq cap', '{{.Schema}}', cap, of_tenant), 0));
    end if;
    case cap
    when 'contentBytes' then
        select sum(octet_length(c.data)) into used from {{.Schema}}.contents c where c.tenant = of_tenant and c.tenant <> '';
    when 'policies' then
        select count(*) into used from {{.Schema}}.category_policies p where p.override and p.tenant = of_tenant;
    when 'pausedGroups' then
        select count(*) into used from {{.Schema}}.groups g where g.tenant = of_tenant and g.paused_at is not null;
    when 'redrives' then
        select count(*) into used from {{.Schema}}.redrives r where r.owner = of_tenant and r.owner <> '' and r.ended_at is null;
    when 'suppressions' then
        select count(*) into used from {{.Schema}}.suppressions s
         where s.tenant = of_tenant and s.tenant <> '' and s.reason = 'manual' and coalesce(s.expires_at, 'infinity') > statement_timestamp();
    when 'webhookEndpoints' then
        select count(*) into used from {{.Schema}}.tenant_endpoints e where e.tenant = of_tenant;
    when 'users' then
        select count(*) into used from {{.Schema}}.users u where u.tenant = of_tenant;
    when 'inboxItems' then
        select count(*) into used from (select n.content is not null as item from {{.Schema}}.user_notices n
                                         where n.tenant = of_tenant offset 0) n where n.item;
    end case;
    return most - coalesce(used, 0);
end $$;
drop index {{.Schema}}.user_notices_key, {{.Schema}}.user_notices_category;
alter table {{.Schema}}.user_notices drop column group_name, drop column scheduled_content, drop column retracted_at, drop column sensitive_hash;
alter table {{.Schema}}.notifications drop column unread_items;
