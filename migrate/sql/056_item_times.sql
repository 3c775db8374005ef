-- Inbox items that wait for a paused group.

---- step: add the last pause to groups ----
-- The start and end of the latest pause that has ended. Inbox items that became due within it count as due at its end.
alter table {{.Schema}}.groups add column if not exists held_from timestamptz, add column if not exists held_until timestamptz;

---- step: add columns to user_notices ----
-- stored_at is when a scheduled item was stored. first_id is the ID in the keys of the notice's jobs, if id has changed since.
alter table {{.Schema}}.user_notices add column if not exists stored_at timestamptz, add column if not exists first_id uuid;

---- create above / drop below ----

alter table {{.Schema}}.user_notices drop column stored_at, drop column first_id;
alter table {{.Schema}}.groups drop column held_from, drop column held_until;
