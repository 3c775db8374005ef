-- An audit entry says what its action affected, and an action that takes several transactions is read as one entry.

---- step: add the details of operations ----
-- The rows of one action share a bulk_id. The log is append-only, so each transaction adds its own row.
alter table {{.Schema}}.operations add column if not exists details text;
alter table {{.Schema}}.operations add column if not exists redrive_id uuid;
alter table {{.Schema}}.operations add column if not exists bulk_id uuid;

---- step: build operations_bulk ----
create index concurrently if not exists operations_bulk on {{.Schema}}.operations (bulk_id, id) where bulk_id is not null;

---- create above / drop below ----

drop index {{.Schema}}.operations_bulk;
alter table {{.Schema}}.operations drop column bulk_id;
alter table {{.Schema}}.operations drop column redrive_id;
alter table {{.Schema}}.operations drop column details;
