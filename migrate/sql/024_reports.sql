---- step: allow any operation name ----
-- A pattern, so that a new kind of operation needs no migration.
alter table {{.Schema}}.operations
    drop constraint if exists operations_what,
    add constraint operations_what check (what ~ '^[a-z_]{1,40}$') not valid;

---- step: validate operations ----
alter table {{.Schema}}.operations validate constraint operations_what;

---- create above / drop below ----

delete from {{.Schema}}.operations where what not in
    ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
     'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group', 'set_policy', 'delete_policy');
alter table {{.Schema}}.operations
    drop constraint operations_what,
    add constraint operations_what check (what in
        ('cancel', 'redrive', 'redrive_many', 'pause', 'resume', 'erase', 'redrive_event', 'redrive_events', 'enable_endpoint', 'reveal',
         'cancel_many', 'send_now', 'pause_group', 'resume_group', 'cancel_group', 'set_policy', 'delete_policy'));
