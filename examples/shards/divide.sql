-- Deletes the tenants that belong to the other shard after a schema is copied, and records their move; see docs/reference/shards.md.
-- Set the psql variable "schema" to the schema name, and "gone" to a condition that selects the tenants to delete:
--
--   psql "$NEW" -v schema=notifyq -v gone="tenant <> all ('{bolt,dune}')" -f divide.sql
--
-- Run it as the schema's owner, with all processes stopped. The new database refuses a second run.
-- A tenant that has no row in any table is recorded only if the condition names it. The audit log stays in both copies.
--
-- Two optional variables name a file:
--
--   save      In the new database, the script writes the tenants that this copy has lost to the file.
--   compare   In the old database, it reads that file, and refuses a condition that would leave a tenant in both copies or in neither.
--
-- If the session's setting notifyq.allow_reordering is on, tenants can move with unpublished ordered events, which later events
-- may overtake.
--
-- To let a tenant return, delete its row of tenant_limits. That restores no data, so import its users and suppressions before
-- it sends.
\set ON_ERROR_STOP on
begin;
set local search_path = :schema;
\if :{?compare}
\i :compare
\endif
create temp table gone on commit drop as select id from notifications where :gone;
analyze gone;

-- Links outlive jobs, so every table counts.
create temp table stored on commit drop as
select tenant from (
    select '' as tenant
    union select tenant from notifications
    union select tenant from job_owners
    union select tenant from contents
    union select tenant from groups
    union select tenant from category_policies
    union select tenant from suppressions
    union select tenant from outbox_events
    union select tenant from users
    union select tenant from user_notices
    union select tenant from notice_requests
    union select tenant from tenant_limits
    union select tenant from tenant_senders
    union select tenant from tenant_endpoints
    union select tenant from tenant_purges
    union select tenant from tenant_usage
    union select tenant from tenant_usage_log
    union select tenant from api_keys where tenant <> '*'
) t where tenant is not null;

-- Retention may have left nothing of a tenant that the condition names.
create temp table named on commit drop as
select tenant from regexp_matches(:'gone', $$'([^']*)'$$, 'g') m (literal),
                   unnest(case when literal[1] like '{%}' then literal[1]::text[] else literal end) tenant;

create temp table tenants on commit drop as
select tenant, (:gone) as is_gone, tenant in (table stored) as is_stored,
       tenant in (select tenant from tenant_limits where moved_at is not null) as has_moved
  from (table stored union table named) t where tenant <> chr(10);

-- The tenants that leave in this run.
create temp table leaving on commit drop as select tenant from tenants where is_gone and not has_moved;
analyze leaving;

-- The empty tenant stays in the old database, so only a new copy loses it.
create temp table this_copy on commit drop as select exists (select from leaving where tenant = '') as is_new;

-- Events follow their tenant. Forwarded requests stay with the empty tenant, because their relays read the old database.
-- So do the events that an application has published since its tenant moved away.
create temp table events on commit drop as
select e.id, e.order_key is not null and e.published_at is null as holds_order,
       case when e.channel is not null and starts_with(e.topic collate "C", 'notifyq.forward.') then ''
            when coalesce(n.tenant, e.tenant) in (select tenant from tenants where has_moved) then ''
            else coalesce(n.tenant, e.tenant, '') end as tenant
  from outbox_events e left join notifications n on n.id = e.job_id;
analyze events;

-- Nothing could refuse the jobs and links that have no tenant. The guide gives the old schema this suffix.
do $$
begin
    if right(current_schema(), 6) = '_moved' and (table this_copy) then
        raise exception 'the empty tenant must stay in the old database';
    end if;
end $$;

-- A deletion cannot be undone, so look for the signs of a mistyped condition.
do $$
declare
    wrong text[];
begin
    if exists (select from tenants where is_gone is null) then -- each copy would keep them
        raise exception 'the condition is neither true nor false for some tenants'
            using hint = 'In an array, write a tenant that is named null as "null".';
    end if;

    wrong := array(select tenant from tenants where not is_gone and has_moved and tenant in (table named) order by 1);
    if wrong <> '{}' then
        raise exception 'this copy has already lost %, which the condition would keep', wrong
            using hint = 'Do not divide the old database. If an earlier condition was wrong, and no process has started since '
                         'the dump, restore this copy again. If they left in an earlier move, do not name them.';
    end if;

    wrong := array(select tenant from tenants where not is_stored order by 1);
    if wrong <> '{}' then
        raise warning 'this copy has no data of %; check the spelling', wrong;
    end if;
end $$;

-- The new database's condition selects all other tenants, so a second run would delete what has been added since. The mark names
-- this very table, so that a restored copy can be divided again.
do $$
declare
    marked constant oid := 'moved_users'::regclass;
    mark constant text := format('divided as table %s of server %s', marked, (pg_control_system()).system_identifier);
begin
    if not (table this_copy) then
        return;
    end if;
    if obj_description(marked, 'pg_class') = mark then
        raise exception 'this copy has already been divided'
            using hint = 'If its condition was right, continue with the next command. If it was wrong, and no process has started since '
                         'the dump, restore it again. In a new physical copy, first remove the comment on moved_users.';
    end if;

    execute format('comment on table moved_users is %L', mark);
end $$;

-- Every tenant must remain in exactly one copy.
do $$
declare
    lost constant text[] := nullif(current_setting('notifyq.lost', true), ''); -- set by the file to compare
    advice constant text := 'This database is unchanged. Correct its condition, or restore the new copy from the dump and divide it again.';
    wrong text[];
begin
    if lost is null then
        return;
    end if;

    wrong := array(select tenant from leaving intersect select unnest(lost) order by 1);
    if wrong <> '{}' then
        raise exception 'both copies would lose %', wrong using hint = advice;
    end if;

    wrong := array(select tenant from tenants where is_stored and not is_gone and not has_moved except select unnest(lost) order by 1);
    if wrong <> '{}' then
        raise exception 'both copies would keep %', wrong using hint = advice;
    end if;
end $$;

-- An application may go on publishing in the old database, where nothing would wait for the events that have moved.
do $$
declare
    waiting constant text[] := array(
        select distinct tenant from events join tenants using (tenant) where holds_order and is_gone <> (table this_copy) order by 1);
begin
    if waiting <> '{}' and not coalesce(nullif(current_setting('notifyq.allow_reordering', true), '')::boolean, false) then
        raise exception 'the moving tenants % have unpublished ordered events, which later events could overtake', waiting
            using hint = 'Let the relays of the old database publish them, and copy it again. '
                         'To move them anyway, export PGOPTIONS="-c notifyq.allow_reordering=on".';
    end if;
end $$;

delete from tenant_limits where tenant <> '' and tenant in (select tenant from leaving); -- keeps the defaults
insert into tenant_limits (tenant, updated_at, moved_at, backlog) select tenant, now(), now(), 1 from leaving where tenant <> '';
insert into operations (id, what, tenant, actor, reason) overriding system value
select ((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + row_number() over (), 'move_tenant', tenant, 'role ' || session_user, ''
  from leaving where not (table this_copy);
insert into moved_users (ref, tenant) select ref, tenant from users where tenant <> '' and (:gone) on conflict do nothing;

-- Without its job's owner, a late complaint would suppress the address for all tenants. Waiting jobs count too, because their
-- reports may still come here. The new database also indexes its own provider IDs, because it gets only one try at a repeated report.
insert into job_owners (id, finished_at, tenant, channel, category, provider_id_hash)
select n.id, now(), n.tenant, n.channel, n.category, sha256(convert_to(o.provider_id, 'UTF8'))
  from notifications n left join notification_outcomes o using (id)
 where n.id in (select id from gone) or (o.provider_id is not null and (table this_copy))
    on conflict do nothing;

with deleted as (
    delete from outbox_events where id in (select id from events where tenant in (select tenant from leaving)) returning order_key
)
delete from outbox_signals where order_key in (select order_key from deleted);

-- What late reports have added since an earlier move stays in the old database, and only there.
-- Both copies accept jobs without a tenant, so both keep their suppressions.
create temp table absent on commit drop as table leaving union select tenant from tenants where has_moved and (table this_copy);
delete from suppressions where tenant <> '' and tenant in (table absent);
delete from delivery_reports where tenant in (table absent);

delete from notification_attempts t using gone where t.id = gone.id;
delete from finished_jobs t using gone where t.job_id = gone.id;
delete from rate_limit_reservations t using gone where t.job_id = gone.id;
delete from delivery_reports t using gone where t.job_id = gone.id;
delete from category_usage t using gone where t.job_id = gone.id;
delete from category_policies where override and (:gone);
delete from contents where :gone;
delete from api_keys where tenant <> '*' and (:gone); -- a revocation in the other database would not reach them
delete from bounce_counts where :gone;
delete from report_rejections where tenant <> '' and (:gone);
delete from groups where tenant <> chr(10) and (:gone); -- keeps pauses in all tenants
delete from holds where tenant <> '' and (:gone);
delete from redrives where tenant is not null and (:gone);
delete from webhook_deliveries where endpoint_id in (select id from tenant_endpoints where :gone);
delete from tenant_endpoints where :gone;
delete from notice_requests where :gone;
delete from user_notices where :gone;
delete from user_preferences where :gone;
delete from user_timings where :gone;
delete from user_contacts where :gone;
delete from users where :gone;
delete from tenant_senders where :gone;
delete from tenant_purges where :gone;
delete from tenant_backlogs where :gone;
delete from tenant_usage where tenant <> chr(10) and (:gone);
delete from tenant_usage_log where tenant <> chr(10) and (:gone);
delete from tenant_rates where :gone;
delete from quota_reservations where tenant <> chr(10) and (:gone);
delete from notification_queue t using gone where t.id = gone.id;
delete from notification_outcomes t using gone where t.id = gone.id;
delete from notifications t using gone where t.id = gone.id;

-- This precedes the commit, so that nothing is deleted if the file cannot be written.
\if :{?save}
select format('set local notifyq.lost = %L;', array(select tenant from tenants where is_gone or has_moved))
\g (format=unaligned tuples_only=on expanded=off) :save
\endif
commit;
