-- Users' opt-outs appear in the suppression list, which is ordered by time. The condition on channel is always true. It keeps a
-- tenant's list from reading the index of all tenants.

---- step: build user_preferences_off ----
create index concurrently if not exists user_preferences_off on {{.Schema}}.user_preferences (changed_at) where not enabled and channel <> '';

---- step: build user_preferences_tenant_off ----
create index concurrently if not exists user_preferences_tenant_off on {{.Schema}}.user_preferences (tenant, changed_at) where not enabled;

---- create above / drop below ----

drop index {{.Schema}}.user_preferences_tenant_off, {{.Schema}}.user_preferences_off;
