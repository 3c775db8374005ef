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

---- create above / drop below ----

alter table {{.Schema}}.notification_attempts drop column error_code, drop column provider;
alter table {{.Schema}}.notification_outcomes drop column error_code, drop column provider, drop column warning;
alter table {{.Schema}}.notification_queue drop column error_code, drop column provider;
