-- Lists of a tenant's groups.

---- step: build notifications_tenant_group ----
-- Only statements that name the predicate can use the index. Without the ID, a group's entries are deduplicated.
create index concurrently if not exists notifications_tenant_group on {{.Schema}}.notifications (tenant, group_name)
    where octet_length(group_name) > 0;

---- create above / drop below ----

drop index {{.Schema}}.notifications_tenant_group;
delete from {{.Schema}}.groups where tenant = chr(10);
