-- Drops the constraints that stopped workers and relays which can no longer run beside this schema. Every insert and claim paid for them.
--
-- Each table has its own step, so no step waits for a lock while it holds another.

---- step: keep the constraints' names ----
-- The previous release infers a lost version from the names of objects, and from functions' comments. Without these names, it would
-- take a schema-only dump for version 14, and repeat the later migrations.
comment on function {{.Schema}}.check_limits(text, integer) is 'constraint job_needs_newer_worker';
comment on function {{.Schema}}.scheduling_limits(text) is 'constraint notifications_on_ambiguous';
comment on function {{.Schema}}.backlog_room(text, integer, timestamptz) is 'constraint request_needs_newer_relay';

---- step: drop job_needs_newer_worker ----
alter table {{.Schema}}.notification_queue drop constraint if exists job_needs_newer_worker;

---- step: drop notifications_on_ambiguous ----
alter table {{.Schema}}.notifications drop constraint if exists notifications_on_ambiguous;

---- step: drop request_needs_newer_relay ----
alter table {{.Schema}}.outbox_events drop constraint if exists request_needs_newer_relay;

---- step: mark wake() ----
-- This tells a schema-only dump from one of the previous version.
comment on function {{.Schema}}.wake() is 'marked in notifyq schema 79';

---- create above / drop below ----

comment on function {{.Schema}}.wake() is null;
comment on function {{.Schema}}.check_limits(text, integer) is null;
comment on function {{.Schema}}.scheduling_limits(text) is null;
comment on function {{.Schema}}.backlog_room(text, integer, timestamptz) is null;
alter table {{.Schema}}.outbox_events
    add constraint request_needs_newer_relay
        check (claim_token is null or detailed is null or channel is null or not starts_with(topic collate "C", 'notifyq.forward.')) not valid;
alter table {{.Schema}}.notifications
    add constraint notifications_on_ambiguous check (on_ambiguous <= 15 and (on_ambiguous >= 0 or digest_id is null)) not valid;
alter table {{.Schema}}.notification_queue
    add constraint job_needs_newer_worker
        check (on_ambiguous & 6 = 0
            or (status = 0 or claim_token is not distinct from case when on_ambiguous & 8 = 0 then feature_claim else guarded_claim end)
            and (on_ambiguous & 1 = 0 or attempt_count = status or last_error <> 'the claim expired before an outcome was recorded')) not valid;
