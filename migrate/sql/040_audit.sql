-- Lets a tenant's audit log be read without the entries of other tenants.

---- step: build operations_tenant ----
-- isfinite() keeps other statements, such as an erasure's, on their own indexes.
create index concurrently if not exists operations_tenant on {{.Schema}}.operations (tenant, id) where tenant is not null and isfinite(at);

---- create above / drop below ----

drop index {{.Schema}}.operations_tenant;
