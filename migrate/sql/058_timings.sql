-- Users choose when they are notified. A row of user_preferences would also turn its channel on or off.

---- step: create user_timings ----
-- A row has the frequency of a category's channel. The row whose category and channel are empty has the quiet hours instead, in
-- minutes after midnight, or nulls if the user has removed them. A replay compares its events with changed_at.
create table if not exists {{.Schema}}.user_timings (
    ref         uuid        not null,
    changed_at  timestamptz not null,
    quiet_start smallint,
    quiet_end   smallint,
    tenant      text collate "C" not null,
    category    text collate "C" not null,
    channel     text collate "C" not null,
    frequency   text,
    primary key (tenant, ref, category, channel)
);

---- step: grant user_timings ----
-- The roles that run notifyq's code get the privileges that they have on preferences. A role for reports gets none.
do $$
declare g record;
begin
    for g in select a.privilege_type, a.grantee::regrole as grantee from pg_class c, aclexplode(c.relacl) a
              where c.oid = '{{.Schema}}.user_preferences'::regclass and a.grantee not in (0, c.relowner)
                and has_table_privilege(a.grantee, '{{.Schema}}.notifications', a.privilege_type)
                and (a.privilege_type <> 'SELECT' or has_table_privilege(a.grantee, '{{.Schema}}.suppression_secret', 'SELECT')) loop
        execute format('grant %s on {{.Schema}}.user_timings to %s', g.privilege_type, g.grantee);
    end loop;
end $$;

---- create above / drop below ----

drop table {{.Schema}}.user_timings;
