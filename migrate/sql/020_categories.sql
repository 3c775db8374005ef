-- Category policies, and the deliveries that count against their limits.

---- step: create category tables ----
-- A row is a category's default or one tenant's override. The empty tenant can have an override too.
create table if not exists {{.Schema}}.category_policies (
    updated_at timestamptz not null,
    override   boolean not null,
    tenant     text collate "C" not null,
    category   text collate "C" not null,
    rules      jsonb not null,
    primary key (override, tenant, category),
    constraint category_policies_tenant check (override or tenant = '')
);
-- limit_key is a hash of the tenant, recipient key and category. Only the claim that took a slot can return it.
create table if not exists {{.Schema}}.category_usage (
    job_id      uuid primary key,
    limit_key   uuid not null,
    claim_token uuid not null,
    used_at     timestamptz not null,
    keep_until  timestamptz not null,
    channel     text collate "C" not null
);
create index if not exists category_usage_key on {{.Schema}}.category_usage (limit_key, used_at);

---- step: grant category tables ----
-- Privileges follow those on rate_limit_reservations, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.rate_limit_reservations'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.category_policies, {{.Schema}}.category_usage to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- step: allow policy operations ----
alter table {{.Schema}}.operations
    add column if not exists category text,
    drop constraint if exists operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group', 'set_policy', 'delete_policy')) not valid;

---- step: validate policy operations ----
alter table {{.Schema}}.operations validate constraint operations_what;

---- step: build notification_queue_policy ----
-- Finds the jobs that wait for an outdated policy.
create index concurrently if not exists notification_queue_policy on {{.Schema}}.notification_queue (waits_for, id)
    where waits_for like 'category %';

---- create above / drop below ----

drop index {{.Schema}}.notification_queue_policy;
delete from {{.Schema}}.operations where what in ('set_policy', 'delete_policy');
alter table {{.Schema}}.operations
    drop column category,
    drop constraint operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group'));
drop table {{.Schema}}.category_usage, {{.Schema}}.category_policies;
