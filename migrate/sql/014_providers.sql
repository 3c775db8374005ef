-- Vendors' error codes, and several providers on one channel.

---- step: add queue columns ----
-- provider is the last one called, and null unless the channel has several.
alter table {{.Schema}}.notification_queue
    add column if not exists error_code text,
    add column if not exists provider text;

---- step: add outcome columns ----
alter table {{.Schema}}.notification_outcomes
    add column if not exists error_code text,
    add column if not exists provider text,
    add column if not exists warning text;

---- step: add attempt columns ----
alter table {{.Schema}}.notification_attempts
    add column if not exists error_code text,
    add column if not exists provider text;

---- step: add hold columns ----
-- Each provider has its own circuits. The table is small, so rebuilding its key is quick.
do $$ begin
    if not exists (select from pg_attribute where attrelid = '{{.Schema}}.holds'::regclass and attname = 'provider') then
        alter table {{.Schema}}.holds
            add column provider text collate "C" not null default '',
            add column failed_over boolean not null default false,
            drop constraint holds_pkey;
        alter table {{.Schema}}.holds add constraint holds_pkey primary key (channel, open, kind, tenant, destination, recipient, provider);
    end if;
end $$;

---- step: create provider_rates ----
-- The next free start of each provider whose rate all workers share.
create table if not exists {{.Schema}}.provider_rates (
    channel    text collate "C" not null,
    provider   text collate "C" not null,
    next_start timestamptz not null,
    primary key (channel, provider)
) with (fillfactor = 50);

---- step: grant provider_rates ----
-- Roles that may use channel_states get the same privileges, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.channel_states'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on %s to %s', g.privilege_type, '{{.Schema}}.provider_rates'::regclass, g.grantee);
    end loop;
end $$;

---- create above / drop below ----

drop table {{.Schema}}.provider_rates;
delete from {{.Schema}}.holds where provider <> '';
alter table {{.Schema}}.holds drop column provider, drop column failed_over;
alter table {{.Schema}}.holds add constraint holds_pkey primary key (channel, open, kind, tenant, destination, recipient);
alter table {{.Schema}}.notification_attempts drop column error_code, drop column provider;
alter table {{.Schema}}.notification_outcomes drop column error_code, drop column provider, drop column warning;
alter table {{.Schema}}.notification_queue drop column error_code, drop column provider;
