-- Daily budgets for channels.

---- step: add tenant_limits.budgets ----
-- Set only in the row of store.AllTenants. Its other columns stay empty, so earlier releases do not list it as a tenant's limits.
alter table {{.Schema}}.tenant_limits add column if not exists budgets jsonb;

---- step: let budget changes name a channel ----
alter table {{.Schema}}.operations
    drop constraint if exists operations_subject,
    add constraint operations_subject check (
        (what in ('cancel', 'redrive', 'reveal', 'send_now')) = (job_id is not null)
        and (what in ('pause', 'resume', 'set_budget', 'delete_budget')) = (channel is not null)
        and (what = 'redrive_event') = (event_id is not null)
        and case what when 'enable_endpoint' then endpoint is not null when 'redrive_events' then true else endpoint is null end) not valid;

---- step: validate operations ----
alter table {{.Schema}}.operations validate constraint operations_subject;

---- create above / drop below ----

delete from {{.Schema}}.operations where what in ('set_budget', 'delete_budget');
alter table {{.Schema}}.operations
    drop constraint operations_subject,
    add constraint operations_subject check (
        (what in ('cancel', 'redrive', 'reveal', 'send_now')) = (job_id is not null) and (what in ('pause', 'resume')) = (channel is not null)
        and (what = 'redrive_event') = (event_id is not null)
        and case what when 'enable_endpoint' then endpoint is not null when 'redrive_events' then true else endpoint is null end);
alter table {{.Schema}}.tenant_limits drop column budgets;
