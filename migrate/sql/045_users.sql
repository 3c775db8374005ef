-- The tables of package users. They stay empty in a program that does not use it.

---- step: create users ----
-- ref is random, and stands for the user in other tables and in links. secret signs the user's tokens and links.
create table if not exists {{.Schema}}.users (
    ref       uuid    not null,
    erasing   boolean not null default false,
    tenant    text collate "C" not null,
    id        text collate "C" not null,
    name      text    not null,
    locale    text    not null,
    time_zone text    not null,
    secret    bytea   not null,
    primary key (tenant, id)
);
create unique index if not exists users_ref on {{.Schema}}.users (ref);

---- step: create user_contacts ----
-- Addresses and devices. A row with removed_at is a past one, which is kept for erasure. canonical is the same for all spellings.
create table if not exists {{.Schema}}.user_contacts (
    ref           uuid        not null,
    registered_at timestamptz not null,
    removed_at    timestamptz,
    device        boolean     not null,
    tenant        text collate "C" not null,
    channel       text collate "C" not null,
    canonical     text collate "C" not null,
    address       text collate "C" not null,
    subscription  text,
    primary key (tenant, ref, channel, canonical)
);
create index if not exists user_contacts_address on {{.Schema}}.user_contacts (canonical);
create index if not exists user_contacts_past on {{.Schema}}.user_contacts (ref, tenant) where removed_at is not null and not device;
create unique index if not exists user_contacts_owner on {{.Schema}}.user_contacts (channel, canonical, tenant) where device and removed_at is null;

---- step: create user_preferences ----
create table if not exists {{.Schema}}.user_preferences (
    ref        uuid        not null,
    changed_at timestamptz not null,
    enabled    boolean     not null,
    tenant     text collate "C" not null,
    category   text collate "C" not null,
    channel    text collate "C" not null,
    primary key (tenant, ref, category, channel)
);

---- step: create user_categories ----
-- Categories are shared by all tenants.
create table if not exists {{.Schema}}.user_categories (
    name       text collate "C" primary key,
    definition jsonb not null
);

---- step: create user_notices ----
-- One row for each notice and user, by which a repeat is recognized. A row with content is also an inbox item.
-- id is a UUIDv7, so it orders the inbox. Retention counts from due_at, when the notice's last job is due.
-- state is 0 (unseen), 1 (seen), 2 (read) or 3 (archived). read_at is when the item was first read.
create table if not exists {{.Schema}}.user_notices (
    ref         uuid        not null,
    id          uuid        not null,
    created_at  timestamptz not null,
    due_at      timestamptz not null,
    read_at     timestamptz,
    state       smallint    not null default 0,
    tenant      text collate "C" not null,
    key         text collate "C" not null,
    category    text collate "C" not null,
    fingerprint bytea       not null,
    content     jsonb,
    primary key (tenant, ref, key)
);
create index if not exists user_notices_item on {{.Schema}}.user_notices (ref, state, id) where content is not null;
create index if not exists user_notices_due on {{.Schema}}.user_notices (due_at);

---- step: grant the tables of users ----
-- Privileges follow those on suppressions, which also holds addresses, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee, t.name
               from pg_class c, aclexplode(c.relacl) a,
                    unnest(array['users', 'user_contacts', 'user_preferences', 'user_categories', 'user_notices']) t (name)
              where c.oid = '{{.Schema}}.suppressions'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.%I to %s', g.privilege_type, g.name, g.grantee);
    end loop;
end $$;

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
        select count(*) into used from (select n.content is not null as item from {{.Schema}}.user_notices n
                                         where n.tenant = of_tenant offset 0) n where n.item;
    end case;
    return most - coalesce(used, 0);
end $$;

---- create above / drop below ----

-- cap_room() keeps working for the earlier caps.
drop table {{.Schema}}.user_notices, {{.Schema}}.user_categories, {{.Schema}}.user_preferences, {{.Schema}}.user_contacts, {{.Schema}}.users;
