-- What a database needs to treat a forwarded request by the time when it was written.

---- step: add cancelled_at to groups ----
-- When the whole group was last cancelled. Requests that were written before then are cancelled on arrival.
alter table {{.Schema}}.groups add column if not exists cancelled_at timestamptz;

---- step: add written_at to notifications ----
-- When the application wrote the request from which a job comes. It orders a digest's items, and the notices of a group.
alter table {{.Schema}}.notifications add column if not exists written_at timestamptz;

---- create above / drop below ----

alter table {{.Schema}}.notifications drop column written_at;
alter table {{.Schema}}.groups drop column cancelled_at;
