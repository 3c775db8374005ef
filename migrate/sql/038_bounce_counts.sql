-- Recent bounces and complaints by sender, for the alarms of Health.

---- step: create bounce_counts ----
-- Hard bounces and complaints per Unix hour. A job without a group or category has '' there. The counted jobs have IDs from
-- first_job to last_job. Shards let transactions commit concurrently.
create table if not exists {{.Schema}}.bounce_counts (
    first_job  uuid     not null,
    last_job   uuid     not null,
    hour       integer  not null,
    bounced    integer  not null,
    complained integer  not null,
    shard      smallint not null,
    tenant     text collate "C" not null,
    channel    text collate "C" not null,
    group_name text collate "C" not null,
    category   text collate "C" not null,
    primary key (tenant, hour, channel, group_name, category, shard)
) with (fillfactor = 70);
-- The predicate keeps the planner from using this index for one tenant's counts.
create index if not exists bounce_counts_hour on {{.Schema}}.bounce_counts (hour) where shard >= 0;

---- step: grant bounce_counts ----
-- Privileges follow those on report_counts, so that an upgrade needs no new grants.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee
               from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.report_counts'::regclass and a.grantee not in (0, c.relowner) loop
        execute format('grant %s on {{.Schema}}.bounce_counts to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- create above / drop below ----

drop table {{.Schema}}.bounce_counts;
