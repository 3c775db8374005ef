-- Lets users.Open read its earlier declarations without the rest of the audit log.

---- step: build operations_declared ----
create index concurrently if not exists operations_declared on {{.Schema}}.operations (category collate "C", id) where actor = 'users.Open';

---- create above / drop below ----

drop index {{.Schema}}.operations_declared;
