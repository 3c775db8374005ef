-- Inbox items that wait for a paused group, or expire.

---- step: add the last pause to groups ----
-- The start and end of the latest pause that has ended. Inbox items that became due within it count as due at its end.
alter table {{.Schema}}.groups add column if not exists held_from timestamptz, add column if not exists held_until timestamptz;

---- step: add columns to user_notices ----
-- stored_at is when a scheduled item was stored. first_id is the ID in the keys of the notice's jobs, if id has changed since.
-- expires_at is when the item leaves the inbox. It is null unless the category lets its items expire.
alter table {{.Schema}}.user_notices
    add column if not exists stored_at timestamptz,
    add column if not exists first_id uuid,
    add column if not exists expires_at timestamptz;

---- step: build user_notices_expiring ----
create index concurrently if not exists user_notices_expiring on {{.Schema}}.user_notices (ref, expires_at)
    where expires_at is not null and coalesce(content, scheduled_content) is not null;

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
        select count(*) into used from (select coalesce(n.content, n.scheduled_content) is not null as item, n.expires_at
                                          from {{.Schema}}.user_notices n where n.tenant = of_tenant offset 0) n
         where n.item and coalesce(n.expires_at, 'infinity') > statement_timestamp();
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
        select count(*) into used from (select coalesce(n.content, n.scheduled_content) is not null as item from {{.Schema}}.user_notices n
                                         where n.tenant = of_tenant offset 0) n where n.item;
    end case;
    return most - coalesce(used, 0);
end $$;
alter table {{.Schema}}.user_notices drop column stored_at, drop column first_id, drop column expires_at;
alter table {{.Schema}}.groups drop column held_from, drop column held_until;
