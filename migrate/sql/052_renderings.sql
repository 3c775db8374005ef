-- What is needed to show a sent message without storing a copy.

---- step: add notification_outcomes.rendering ----
-- How a sent template or digest was rendered; see store.Rendering. Earlier releases leave it null.
alter table {{.Schema}}.notification_outcomes add column if not exists rendering json;

---- create above / drop below ----

alter table {{.Schema}}.notification_outcomes drop column rendering;
