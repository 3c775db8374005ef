-- The options that workers act on before each attempt.

---- step: add options ----
-- A job with any option has 2 added to on_ambiguous, so that earlier releases cannot claim it.
alter table {{.Schema}}.notifications
    add column if not exists group_name text collate "C",
    add column if not exists category text collate "C",
    add column if not exists time_zone text,
    add column if not exists sensitive boolean;

---- step: add waits_for ----
-- Why the pre-send gate returned the job to the queue. The next claim clears it.
alter table {{.Schema}}.notification_queue add column if not exists waits_for text collate "C";

---- create above / drop below ----

alter table {{.Schema}}.notification_queue drop column waits_for;
alter table {{.Schema}}.notifications drop column group_name, drop column category, drop column time_zone, drop column sensitive;
