-- The suppression list.

---- step: create suppression tables ----
-- id is a hash of address_hash and the scope, so adding an entry twice finds the first. A null tenant means all tenants,
-- and an empty category all categories. Erasure clears the address, and the entry keeps working through its hash.
create table if not exists {{.Schema}}.suppressions (
    id           uuid primary key,
    address_hash bigint not null,
    created_at   timestamptz not null,
    expires_at   timestamptz,
    job_id       uuid,
    tenant       text collate "C",
    channel      text collate "C" not null,
    category     text collate "C" not null,
    reason       text collate "C" not null,
    address      text,
    provider     text,
    code         text,
    job_category text collate "C"
);
-- Workers probe this index for every job, so it is as narrow as possible.
create index if not exists suppressions_address on {{.Schema}}.suppressions (address_hash);
-- The condition is always true. It keeps lookups by id from scanning this index while the table is small.
create index if not exists suppressions_created on {{.Schema}}.suppressions (created_at, id) where channel <> '';
create index if not exists suppressions_tenant on {{.Schema}}.suppressions (tenant, created_at, id) where tenant <> '';
create index if not exists suppressions_expiry on {{.Schema}}.suppressions (expires_at) where expires_at is not null;
create index if not exists suppressions_job on {{.Schema}}.suppressions (job_id) where reason = 'invalid';

-- The key of address_hash. It is generated on first use and never changes, because erased addresses cannot be hashed again.
create table if not exists {{.Schema}}.suppression_secret (
    only_row boolean primary key default true constraint suppression_secret_only_row check (only_row),
    secret   bytea not null constraint suppression_secret_length check (length(secret) = 32)
);

---- step: grant suppression tables ----
-- Privileges follow those on rate_limit_reservations, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.rate_limit_reservations'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.suppressions to %s', g.privilege_type, g.grantee);
        if g.privilege_type in ('SELECT', 'INSERT') then
            execute format('grant %s on {{.Schema}}.suppression_secret to %s', g.privilege_type, g.grantee);
        end if;
    end loop;
end $$;

---- step: add known_rules ----
-- A bit for each kind of stored rule that the worker applies. Workers of earlier releases apply none.
alter table {{.Schema}}.workers
    add column if not exists known_rules smallint;

---- create above / drop below ----

alter table {{.Schema}}.workers drop column known_rules;
drop table {{.Schema}}.suppression_secret, {{.Schema}}.suppressions;
