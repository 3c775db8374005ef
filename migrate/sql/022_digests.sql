-- Digests. An item is a job that waits for the end of its window, when a worker copies it into a new job.

---- step: add digest columns ----
-- An item has digest_window_us, and digest_id once it is in a digest. A digest has digest_size, its number of items.
alter table {{.Schema}}.notifications
    add column if not exists digest_key text collate "C",
    add column if not exists digest_window_us bigint,
    add column if not exists digest_id uuid,
    add column if not exists digest_size integer;

---- step: build notifications_digest_items ----
create index concurrently if not exists notifications_digest_items on {{.Schema}}.notifications
    (recipient_key, coalesce(digest_key, ''), tenant, channel, scheduled_at, id)
    where digest_window_us is not null and digest_id is null;

---- create above / drop below ----

alter table {{.Schema}}.notifications drop column digest_key, drop column digest_window_us, drop column digest_id, drop column digest_size;
