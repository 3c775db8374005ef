-- A user can turn off a whole category. The fact is kept in the rows of the category's channels, so earlier releases erase it too.

---- step: add the opt-out of a category ----
-- When and how the user turned off the row's whole category. A later choice about the row's channel leaves both unchanged.
alter table {{.Schema}}.user_preferences add column if not exists category_off_at timestamptz, add column if not exists category_off_source text;

---- step: add user_preferences.reset_at ----
-- When an operator removed the channel's opt-out in such a category. The channel has its default until changed_at is later.
alter table {{.Schema}}.user_preferences add column if not exists reset_at timestamptz;

---- step: build user_preferences_category_off ----
-- The condition on channel is always true. It keeps a tenant's suppression list from reading the index of all tenants.
create index concurrently if not exists user_preferences_category_off on {{.Schema}}.user_preferences (category_off_at)
    where category_off_at is not null and channel <> '';

---- step: build user_preferences_tenant_category_off ----
-- The condition on category is always true. It keeps a claim from sorting this index.
create index concurrently if not exists user_preferences_tenant_category_off on {{.Schema}}.user_preferences (tenant, category_off_at)
    where category_off_at is not null and category <> '';

---- create above / drop below ----

alter table {{.Schema}}.user_preferences drop column category_off_at, drop column category_off_source, drop column reset_at;
