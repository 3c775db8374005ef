-- What support needs to know about a user.

---- step: add user_notices.channels ----
-- An object with a member for each channel of the notice: why it was skipped, or an empty string.
alter table {{.Schema}}.user_notices add column if not exists channels jsonb;

---- step: add the source of preferences ----
-- Earlier releases update only changed_at, so source is outdated if source_at is before it.
alter table {{.Schema}}.user_preferences add column if not exists source text, add column if not exists source_at timestamptz;

---- step: add operations.user_ref ----
-- It is not the user's ID, so it identifies nobody after an erasure.
alter table {{.Schema}}.operations add column if not exists user_ref uuid;

---- step: build user_notices_recent ----
-- The conditions keep other statements from choosing these indexes. Only rows that belong to no user have no fingerprint.
create index concurrently if not exists user_notices_recent on {{.Schema}}.user_notices (ref, id) where octet_length(fingerprint) > 0;

---- step: build users_id ----
create index concurrently if not exists users_id on {{.Schema}}.users (id, tenant) where octet_length(id) > 0;

---- create above / drop below ----

drop index {{.Schema}}.user_notices_recent, {{.Schema}}.users_id;
alter table {{.Schema}}.operations drop column user_ref;
alter table {{.Schema}}.user_preferences drop column source, drop column source_at;
alter table {{.Schema}}.user_notices drop column channels;
