-- A fallback is essential if its category is essential in another case.

---- step: create fallback_verdict() ----
-- Locks a primary and then its fallback, and returns what the fallback should do. It changes nothing. The verdicts are:
--
--   unused     it must not be sent
--   locked     another transaction holds the primary
--   wait       it is undecided, until the given time if that is set
--   in_flight  the primary is claimed
--   pending    the primary is pending, so the deadline decides
--   needed     the primary has failed, was not delivered, or was replaced by this fallback
--
-- If it has several primaries, each can make it unused or make it wait. It is needed only when all of them have failed.
create or replace function {{.Schema}}.fallback_verdict(fallback uuid, out verdict text, out until timestamptz, out displaces boolean)
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
declare
    moment constant timestamptz := statement_timestamp();
    f record;
    p record;
    live record;
    ended record;
    tried record;
    told record;
    started boolean;
    accepted boolean;
    accepted_at timestamptz;
    undelivered_at timestamptz;
    opt_out text;
    rules jsonb;
    exempt boolean;
    job uuid;
    own record;
    verdicts text[] := '{}';
    wait_ends timestamptz;
    reports_until timestamptz;
    next_attempt timestamptz;
begin
    select n.fallback_for, coalesce(n.shared_primaries, array[n.fallback_for]) as primaries, n.tenant, n.category, n.expires_at,
           n.on_ambiguous & 1 = 1 as park, n.priority = 3 and n.sensitive is true as urgent into f
      from {{.Schema}}.notifications n where n.id = fallback;
    displaces := false;
    foreach job in array coalesce(f.primaries, array[null::uuid]) loop
        select q.status, q.cancel_reason, q.expires_at, q.next_attempt_at into live
          from {{.Schema}}.notification_queue q where q.id = job for update skip locked;
        select o.status, o.reason, o.error_code, o.finished_at, o.redrive_count into ended
          from {{.Schema}}.notification_outcomes o where o.id = job for update skip locked;
        select n.id, n.withdrawn, n.fallback_state into p from {{.Schema}}.notifications n where n.id = job;
        -- An expired primary cannot be claimed, and fails with its event.
        displaces := displaces or (live.status = 0 and coalesce(live.expires_at > moment, true)) is true;
        next_attempt := least(next_attempt, case live.status when 0 then live.next_attempt_at when 1 then moment end);

        if job is distinct from f.fallback_for then
            continue when p.id is null; -- retention deleted it long after it ended, and it had not cancelled the fallback
            if live.status is null and ended.status is null then
                verdicts := verdicts || 'in_flight'::text;
                next_attempt := least(next_attempt, moment);
                continue;
            end if;
        elsif p.id is not null and live.status is null and ended.status is null then
            verdict := 'locked';
            return;
        else
            select q.cancel_reason, q.deadline_at into own from {{.Schema}}.notification_queue q where q.id = fallback for update;
            if not found then
                verdict := 'wait';
                return;
            end if;
            select ('started' in (n.fallback_state, p.fallback_state)) is true into started from {{.Schema}}.notifications n where n.id = fallback;
        end if;
        verdict := 'unused';
        if coalesce(own.cancel_reason, live.cancel_reason, p.withdrawn) is not null or not started and p.id is null then
            return;
        end if;
        if not started and ended.status = 5 and ended.reason is distinct from 'suppressed'
           and (ended.reason = 'unreachable' and ended.error_code in ('no_contact', 'address_changed')) is not true then
            return;
        end if;

        select bool_or(a.effect = 'sent') as proven, bool_or(a.effect in ('unknown', 'dropped')) as unclear,
               max(a.opt_out) filter (where a.redrive_count = ended.redrive_count) as opt_out
          into tried from {{.Schema}}.notification_attempts a where a.id = job;
        accepted := (ended.status = 2 or tried.proven or f.park and ended.reason = 'ambiguous') is true;
        -- A report that anyone could have forged counts only after the acceptance, when it changes no status. An address is stored
        -- only for a cc or bcc.
        select min(r.received_at) filter (where r.proves) as proven_at, max(r.occurred_at) filter (where r.proves) as last_proof,
               bool_or(r.own and r.kind in ('delivered', 'complained', 'unsubscribed')) as arrived,
               min(r.occurred_at) filter (where r.own and r.kind = 'bounced') as bounced_at,
               min(r.occurred_at) filter (where r.own and r.kind = 'soft_bounced') as soft_bounced_at,
               min(r.occurred_at) filter (where r.own and r.kind = 'dropped') as dropped_at, bool_or(r.own and r.may_be_opt_out) as opted_out
          into told
          from (select r.*, coalesce(r.address, '') = '' as own,
                       r.authenticated and r.kind not in ('accepted', 'dropped', 'stopped', 'restarted') as proves
                  from {{.Schema}}.delivery_reports r where r.job_id = job and (r.authenticated or accepted)) r;
        accepted := accepted or (tried.unclear and told.proven_at is not null) is true; -- a proof during a claim is settled later
        accepted_at := case when ended.status = 2 then ended.finished_at else greatest(ended.finished_at, told.proven_at) end;
        if tried.unclear and told.dropped_at < greatest(told.last_proof, case when ended.status = 2 and ended.reason is null then accepted_at end) then
            told.dropped_at := null; -- it was about an earlier attempt
        end if;
        undelivered_at := least(told.bounced_at, case when told.arrived is not true then least(told.soft_bounced_at, told.dropped_at) end);
        opt_out := coalesce(case when ended.status = 5 and ended.reason = 'suppressed' and not started then coalesce(ended.error_code, 'manual') end,
                            tried.opt_out, case when told.opted_out then 'complaint' end);
        if f.category is not null and (accepted or opt_out is not null) then -- mirrors category.Load
            select c.rules into rules from {{.Schema}}.category_policies c
             where c.override in (false, true) and c.tenant in ('', f.tenant) and c.category = f.category and (c.tenant = f.tenant or not c.override)
             order by c.rules @> '{"essential": true}' desc, c.override desc limit 1;
            if not found then -- mirrors store.IsEssentialSQL
                select '{"essential": true}' into rules
                  from (select c.category, c.rules from {{.Schema}}.category_policies c
                         where not c.override and c.tenant = ''
                           and c.category between upper(f.category collate "C") and lower(f.category collate "C")
                         order by c.category limit 1000) c
                 where lower(c.category collate "C") = lower(f.category collate "C") and c.rules @> '{"essential": true}' limit 1;
            end if;
        end if;

        -- Mirrors suppression.Exemption. The pre-send checks stop a login code's fallback after an opt-out of its own category.
        exempt := (rules @> '{"essential": true}') is true;
        if f.urgent and opt_out is not null and not exempt then
            exempt := not exists (select from {{.Schema}}.category_policies c
                                   where c.override in (false, true) and c.tenant in ('', f.tenant) and c.category = f.category
                                     and (c.tenant = f.tenant or not c.override) and c.rules @> '{"unsubscribe": true}');
        end if;
        if opt_out = 'manual' or opt_out not in ('bounce', 'invalid') and not exempt then
            return;
        elsif accepted then
            wait_ends := accepted_at + case jsonb_typeof(rules -> 'fallbackOnUndeliveredSeconds')
                when 'number' then least((rules -> 'fallbackOnUndeliveredSeconds')::numeric, 1e8) else 0 end * interval '1 second';
            if undelivered_at <= wait_ends or started and undelivered_at is not null then
                verdicts := verdicts || case when live.status = 1 then 'in_flight' else 'needed' end;
            elsif told.arrived is not true and moment < least(wait_ends, f.expires_at) and wait_ends > accepted_at then
                reports_until := least(reports_until, wait_ends);
            else
                return;
            end if;
        else
            verdicts := verdicts
                || case when live.status = 1 then 'in_flight' when live.status = 0 and not started and undelivered_at is null then 'pending' else 'needed' end;
        end if;
    end loop;

    verdict := case when reports_until is not null then 'wait' when 'in_flight' = any(verdicts) then 'in_flight'
                    when 'pending' = any(verdicts) then 'pending' else 'needed' end;
    until := reports_until;
    if f.expires_at <= moment then
        select 'wait', null into verdict, until;
    elsif cardinality(f.primaries) > 1 and verdict in ('in_flight', 'pending') and own.deadline_at > moment then
        -- A primary that ends while the fallback is claimed cannot wake it. Once the first has failed, it therefore polls for the others.
        verdict := 'wait';
        until := least(own.deadline_at, case when verdicts[1] = 'needed' then
            moment + least(greatest(abs(extract(epoch from next_attempt) - extract(epoch from moment)), 1), 60) * interval '1 second' end);
    end if;
end $$;
