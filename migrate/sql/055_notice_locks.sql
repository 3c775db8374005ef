-- A lock for each key and group of a notice.

---- step: create notice_locks ----
-- No row is ever committed; see lock_notices(). A name is a vertical line. An exclusive lock covers all of it, and a shared lock
-- covers one random point. Boxes need no extension. The primary key is for logical replication.
create table if not exists {{.Schema}}.notice_locks (
    id           bigint  primary key,
    name_hash    bigint  not null,
    is_exclusive boolean not null,
    constraint notice_locks_conflict exclude using gist (
        box(point(name_hash, case when is_exclusive then 0 else id end),
            point(name_hash, case when is_exclusive then 4503599627370496 else id end)) with &&)
) with (vacuum_truncate = false);

---- step: create lock_notices() ----
-- Locks names until the transaction ends, in shared or exclusive mode. Advisory locks alone would fill the server's lock table.
-- An insert into notice_locks waits for each open transaction that has inserted a conflicting row, even if it has deleted it again.
-- That wait has no queue, so a stream of shared locks could starve an exclusive one. A transaction's first locks therefore also
-- take an advisory lock, which has one.
create or replace function {{.Schema}}.lock_notices(names text[], exclusively boolean) returns void
    language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off
as $$
declare
    most_queued constant integer := 32;
    queued integer := coalesce(nullif(current_setting('notifyq.notice_locks', true), ''), '0');
    name text;
    hash bigint;
    inserted tid;
begin
    foreach name in array names loop
        hash := hashtextextended(name, 0);
        if queued < most_queued then
            queued := set_config('notifyq.notice_locks', (queued + 1)::text, true);
            if exclusively then
                perform pg_advisory_xact_lock(hash);
            else
                perform pg_advisory_xact_lock_shared(hash);
            end if;
        end if;
        -- Without ON CONFLICT, two inserts could wait for each other. The shifts keep the numbers exact as coordinates.
        insert into {{.Schema}}.notice_locks (id, name_hash, is_exclusive)
        values (abs(uuid_hash_extended(gen_random_uuid(), 0) >> 12), hash >> 12, exclusively)
        on conflict do nothing returning ctid into inserted;
        -- At SERIALIZABLE, a search of an index would make unrelated transactions conflict.
        delete from {{.Schema}}.notice_locks where ctid = inserted;
    end loop;
end $$;

---- step: grant the locks ----
-- The roles that store notices need them. The table holds no data.
do $$
declare grantee text;
begin
    for grantee in select case a.grantee when 0 then 'public' else a.grantee::regrole::text end from pg_class c, aclexplode(c.relacl) a
                    where c.oid = '{{.Schema}}.user_notices'::regclass and a.privilege_type = 'INSERT' and a.grantee <> c.relowner loop
        execute format('grant select, insert, delete on {{.Schema}}.notice_locks to %s', grantee);
        execute format('grant execute on function {{.Schema}}.lock_notices to %s', grantee);
    end loop;
end $$;

---- create above / drop below ----

drop function {{.Schema}}.lock_notices;
drop table {{.Schema}}.notice_locks;
