-- Policy.ExpireAfter.

---- step: add category_policies.expire_after_seconds ----
-- It is not in rules, which earlier releases overwrite without the members that they do not know.
alter table {{.Schema}}.category_policies add column if not exists expire_after_seconds integer;

---- step: build category_policies_expiry ----
-- Shows whether any policy has an expiry.
create index concurrently if not exists category_policies_expiry on {{.Schema}}.category_policies (expire_after_seconds)
    where expire_after_seconds is not null;

---- create above / drop below ----

alter table {{.Schema}}.category_policies drop column expire_after_seconds;
