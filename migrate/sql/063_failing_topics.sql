-- Operators can list, redrive and discard the failing events of a topic.

---- step: add the topic of operations ----
alter table {{.Schema}}.operations add column if not exists topic text;

---- step: add resumed_at to workers ----
-- When the worker last reached the database after a failure.
alter table {{.Schema}}.workers add column if not exists resumed_at timestamptz;

---- step: create outbox_discards ----
-- The events that a dry run has counted, in batches. Its confirmation can discard only these.
create table if not exists {{.Schema}}.outbox_discards (
    id         uuid        not null,
    counted_at timestamptz not null default statement_timestamp(),
    batch      integer     not null,
    topic      text        not null,
    event_ids  uuid[]      not null,
    primary key (id, batch)
);

---- step: grant outbox_discards ----
-- The roles that delete events get the privileges that they have on events.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.outbox_events'::regclass and a.grantee not in (0, c.relowner)
                and has_table_privilege(a.grantee, c.oid, 'DELETE') loop
        execute format('grant %s on {{.Schema}}.outbox_discards to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- step: build outbox_events_failed_topic ----
-- An event that never fails gets no entry. The num_nonnulls condition keeps other statements from using this index.
create index concurrently if not exists outbox_events_failed_topic on {{.Schema}}.outbox_events (
    num_nonnulls(parked_at),
    (case status when 2 then 'notification.sent' when 3 then 'notification.failed' when 4 then 'notification.dead_lettered'
     else topic end) collate "C", id)
    where (parked_at is not null or failure_count > 0) and num_nonnulls(published_at) = 0;

---- create above / drop below ----

drop index {{.Schema}}.outbox_events_failed_topic;
drop table {{.Schema}}.outbox_discards;
alter table {{.Schema}}.workers drop column resumed_at;
alter table {{.Schema}}.operations drop column topic;
