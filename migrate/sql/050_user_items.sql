-- Finds a user's digest items at any address.

---- step: build notifications_user_items ----
-- The expressions on user_id and digest_id keep the planner from choosing notifications_user or notifications_digest_items instead.
create index concurrently if not exists notifications_user_items on {{.Schema}}.notifications
    (coalesce(user_id, ''), tenant, channel, coalesce(digest_key, ''))
    where digest_window_us is not null and num_nulls(digest_id) = 1 and user_id is not null;

---- create above / drop below ----

drop index {{.Schema}}.notifications_user_items;
