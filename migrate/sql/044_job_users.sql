-- A job can name a user, and its payload can name a template. Workers of earlier releases must not send such a job.

---- step: add user_id and templated ----
-- Such a job has bit 8 in on_ambiguous, because earlier releases copy that column to the queue when they redrive. They take
-- any value from 4 for a packed job, so the value is negative unless the job is packed.
alter table {{.Schema}}.notifications
    add column if not exists user_id text collate "C",
    add column if not exists templated boolean,
    drop constraint if exists notifications_on_ambiguous,
    add constraint notifications_on_ambiguous check (on_ambiguous between -6 and 15) not valid;

---- step: reject claims of such jobs by earlier releases ----
-- Their workers would ignore the user's preferences, or send the template's variables. Only a worker that knows bit 8
-- copies its token to guarded_claim. The rest is as in migration 015.
alter table {{.Schema}}.notification_queue
    add column if not exists guarded_claim uuid,
    drop constraint if exists job_needs_newer_worker,
    add constraint job_needs_newer_worker
        check (on_ambiguous & 6 = 0
            or (status = 0 or claim_token is not distinct from case when on_ambiguous & 8 = 0 then feature_claim else guarded_claim end)
            and (on_ambiguous & 1 = 0 or attempt_count = status or last_error <> 'the claim expired before an outcome was recorded')) not valid;

---- create above / drop below ----

alter table {{.Schema}}.notification_queue
    drop constraint job_needs_newer_worker,
    drop column guarded_claim,
    add constraint job_needs_newer_worker
        check (on_ambiguous < 2 or (status = 0 or feature_claim is not distinct from claim_token)
            and (on_ambiguous & 1 = 0 or attempt_count = status or last_error <> 'the claim expired before an outcome was recorded')) not valid;
alter table {{.Schema}}.notifications
    drop column user_id,
    drop column templated,
    drop constraint notifications_on_ambiguous,
    add constraint notifications_on_ambiguous check (on_ambiguous between 0 and 7) not valid;
