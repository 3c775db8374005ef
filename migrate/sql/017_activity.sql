-- Bulk actions on the activity list, and erasure that covers every spelling, operators' reasons and idempotency keys.

---- step: add masked_key ----
-- The idempotency key that reads return after erasure. Replays still match idempotency_key.
alter table {{.Schema}}.notifications add column if not exists masked_key text;

---- step: add private_reason ----
-- True if a client with access to all tenants cancelled the job. The job's tenant does not see the reason.
alter table {{.Schema}}.notification_outcomes add column if not exists private_reason boolean;

---- step: add redrive filters ----
-- Earlier releases would ignore these filters. A redrive that uses one has a not_before that they never reach, and keeps
-- its schedule in filtered_not_before. catch_up_until is the end of the schedule of jobs that were claimed late.
alter table {{.Schema}}.redrives
    add column if not exists created_since timestamptz,
    add column if not exists created_before timestamptz,
    add column if not exists error_contains text,
    add column if not exists filtered_not_before timestamptz,
    add column if not exists catch_up_until timestamptz;

---- step: add paced_by ----
-- The rate-limited background redrive that requeued the job.
alter table {{.Schema}}.notification_queue add column if not exists paced_by uuid;

---- step: allow new operations ----
alter table {{.Schema}}.operations
    drop constraint if exists operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now')) not valid,
    drop constraint if exists operations_subject,
    add constraint operations_subject check (
        (what in ('cancel', 'redrive', 'reveal', 'send_now')) = (job_id is not null) and (what in ('pause', 'resume')) = (channel is not null)
        and (what = 'redrive_event') = (event_id is not null)
        and case what when 'enable_endpoint' then endpoint is not null when 'redrive_events' then true else endpoint is null end) not valid;

---- step: validate operations ----
alter table {{.Schema}}.operations validate constraint operations_what, validate constraint operations_subject;

---- step: create record_erasure ----
-- The only way for the service's role to change the audit log. It replaces whole addresses in reasons with a fixed text, and
-- records every call. It ignores spellings that could be ordinary words. It returns its pattern, or null if it has none.
create or replace function {{.Schema}}.record_erasure(spellings text[], of_tenant text, by_actor text, for_reason text, jobs integer)
    returns text
    language plpgsql security definer set search_path = pg_catalog, pg_temp set standard_conforming_strings = on
as $$
declare
    pattern text;
begin
    select string_agg(case
               when s ~ '^[+]?[0-9]{7,18}$' then -- a phone number, with any separators
                   '(?<![0-9])[+]?' || array_to_string(string_to_array(ltrim(s, '+'), null), '[ ()./\u00a0\u202f\u2010-\u2015-]*') || '(?![0-9])'
               else
                   '(?<![[:alnum:]_])(?<![[:alnum:]][.+-])' || regexp_replace(s, '[][\\^$.|?*+(){}]', '\\\&', 'g') || '(?![[:alnum:]_@]|[.-][[:alnum:]])'
           end, '|')
      into pattern
      from unnest(spellings[1:100]) s
     where length(s) between 5 and 255 and s ~ '[0-9@#:_]' and s !~ '\s';

    update {{.Schema}}.operations o set reason = regexp_replace(o.reason, pattern, '[erased]', 'gi')
     where (of_tenant is null or o.tenant = of_tenant) and o.reason <> '' and o.reason ~* pattern;

    insert into {{.Schema}}.operations (id, what, tenant, actor, reason, affected) overriding system value
    values (((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + (pg_current_xact_id()::text::bigint & 2047),
            'erase', of_tenant, by_actor, coalesce(regexp_replace(for_reason, pattern, '[erased]', 'gi'), for_reason), jobs);
    return pattern;
end $$;

---- step: grant record_erasure ----
-- Only roles that may write the audit log can call it, and an upgrade needs no new grants.
do $$
declare g record;
begin
    revoke execute on function {{.Schema}}.record_erasure from public;
    for g in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
               from pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
              where c.oid = '{{.Schema}}.operations'::regclass and a.privilege_type = 'INSERT'
              union
             select 'pg_write_all_data' loop
        execute format('grant execute on function {{.Schema}}.record_erasure to %s', g.grantee);
    end loop;
end $$;

---- step: build notifications_named_recipient ----
-- Earlier releases kept the display name in the key, as in "Ann <ann@example.com>". Other jobs have no entry.
create index concurrently if not exists notifications_named_recipient on {{.Schema}}.notifications (lower(split_part(recipient_key, '<', -1)), recipient_key)
    where recipient_key like '%>';

---- create above / drop below ----

drop index {{.Schema}}.notifications_named_recipient;
drop function {{.Schema}}.record_erasure;
delete from {{.Schema}}.operations where what in ('cancel_many', 'send_now');
alter table {{.Schema}}.operations
    drop constraint operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal')),
    drop constraint operations_subject,
    add constraint operations_subject check (
        (what in ('cancel', 'redrive', 'reveal')) = (job_id is not null) and (what in ('pause', 'resume')) = (channel is not null)
        and (what = 'redrive_event') = (event_id is not null)
        and case what when 'enable_endpoint' then endpoint is not null when 'redrive_events' then true else endpoint is null end);
alter table {{.Schema}}.redrives drop column created_since, drop column created_before, drop column error_contains,
    drop column filtered_not_before, drop column catch_up_until;
alter table {{.Schema}}.notification_queue drop column paced_by;
alter table {{.Schema}}.notification_outcomes drop column private_reason;
alter table {{.Schema}}.notifications drop column masked_key;
