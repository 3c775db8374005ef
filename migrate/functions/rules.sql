-- The rules for rows of the busiest tables
--
-- PostgreSQL parses every CHECK again for each statement, but compiles a function once for each session. Each of these tables
-- therefore has one constraint, which passes its function's result to refuse_row(). On Citus, they have plain constraints instead,
-- so change a rule in both.
--
-- As in a CHECK, a rule that is NULL passes. Operators name pg_catalog, so that the writer's search_path cannot change a rule.
-- SET search_path would do the same, but at a cost for each row.


-- Raises a check violation that names the rule, and quotes nothing from the row. It is strict, so a valid row does not call it.
create or replace function {{.Schema}}.refuse_row(broken_rule text) returns boolean
    language plpgsql immutable strict parallel safe
as $$
begin
    raise check_violation using constraint = broken_rule,
        message = pg_catalog.format('new row violates check constraint "%s"', broken_rule);
end $$;


-- Returns the first rule of notifications that a row breaks, or null.
create or replace function {{.Schema}}.check_notification_row(
    idempotency_key text, recipient text, channel text, priority smallint, max_attempts smallint, scheduled_at timestamptz,
    expires_at timestamptz, erased_at timestamptz
) returns text
    language plpgsql immutable parallel safe
as $$
begin
    return case
        when not (channel operator(pg_catalog.=) any ('{EMAIL,SMS,PUSH}')
                  or channel operator(pg_catalog.~) '^[A-Za-z][A-Za-z0-9_.-]{0,63}$')
            then 'notifications_channel'
        when not (expires_at operator(pg_catalog.>) scheduled_at)
            then 'notifications_expiry'
        when not (idempotency_key operator(pg_catalog.<>) '')
            then 'notifications_key_not_empty'
        when not (max_attempts operator(pg_catalog.>=) 1 and max_attempts operator(pg_catalog.<=) 1000)
            then 'notifications_max_attempts'
        when not (priority operator(pg_catalog.>=) 1 and priority operator(pg_catalog.<=) 3)
            then 'notifications_priority'
        when not ((recipient operator(pg_catalog.=) '') operator(pg_catalog.=) (erased_at is not null))
            then 'notifications_recipient'
    end;
end $$;


-- Returns the first rule of notification_queue that a row breaks, or null.
create or replace function {{.Schema}}.check_queue_row(
    status smallint, priority smallint, attempt_count smallint, max_attempts smallint, redrive_count integer, claim_token uuid,
    locked_by text, locked_at timestamptz, leased_until timestamptz, started_at timestamptz, first_attempt_at timestamptz,
    last_redriven_at timestamptz
) returns text
    language plpgsql immutable parallel safe
as $$
begin
    return case
        when not (attempt_count operator(pg_catalog.>=) 0
                  and attempt_count operator(pg_catalog.<) (max_attempts operator(pg_catalog.+) status))
            then 'notification_queue_attempts'
        when not (pg_catalog.num_nonnulls(claim_token, locked_by, locked_at, leased_until)
                  operator(pg_catalog.=) (4 operator(pg_catalog.*) status))
            then 'notification_queue_claim'
        when not (attempt_count operator(pg_catalog.=) 0 or first_attempt_at is not null)
            then 'notification_queue_first_attempt'
        when not (priority operator(pg_catalog.>=) 1 and priority operator(pg_catalog.<=) 3)
            then 'notification_queue_priority'
        when not ((redrive_count operator(pg_catalog.=) 0) operator(pg_catalog.=) (last_redriven_at is null)
                  and redrive_count operator(pg_catalog.>=) 0 and redrive_count operator(pg_catalog.<=) 1000)
            then 'notification_queue_redrive'
        when not (started_at is null or status operator(pg_catalog.=) 1)
            then 'notification_queue_started'
    end;
end $$;


-- Returns the first rule of outbox_events that a row breaks, or null.
create or replace function {{.Schema}}.check_event_row(
    job_id uuid, status smallint, redrive_count integer, attempt_count smallint, topic text, key text, body bytea,
    failure_count integer, claim_token uuid, locked_by text, published_at timestamptz, parked_at timestamptz, parked_reason text
) returns text
    language plpgsql immutable parallel safe
as $$
begin
    return case
        when not ((claim_token is null) operator(pg_catalog.=) (locked_by is null))
            then 'outbox_events_claim'
        when not (published_at is null or parked_at is null)
            then 'outbox_events_end'
        when not (claim_token is null or published_at is null and parked_at is null)
            then 'outbox_events_ended_unclaimed'
        when not (failure_count operator(pg_catalog.>=) 0)
            then 'outbox_events_failures'
        when not (case when job_id is null
                       then topic is not null and key is not null and body is not null
                        and status is null and redrive_count is null and attempt_count is null
                       else topic is null and key is null and body is null
                        and status is not null and redrive_count is not null and attempt_count is not null
                        and status operator(pg_catalog.>=) 2 and status operator(pg_catalog.<=) 4
                        and redrive_count operator(pg_catalog.>=) 0 and attempt_count operator(pg_catalog.>=) 0 end)
            then 'outbox_events_kind'
        when not (case when parked_at is null then parked_reason is null
                       else parked_reason is not null and parked_reason operator(pg_catalog.=) any ('{exhausted,refused,disabled}') end)
            then 'outbox_events_parked'
    end;
end $$;
