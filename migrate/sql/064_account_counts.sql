-- Each account_ column is the part of a total that concerns tenants' own accounts. Earlier releases add only to the totals.

---- step: add the accounts' part to report_counts ----
alter table {{.Schema}}.report_counts add column if not exists account_delivered bigint not null default 0;
alter table {{.Schema}}.report_counts add column if not exists account_bounced bigint not null default 0;
alter table {{.Schema}}.report_counts add column if not exists account_complained bigint not null default 0;

---- step: add the accounts' part to bounce_counts ----
alter table {{.Schema}}.bounce_counts add column if not exists account_bounced integer not null default 0;
alter table {{.Schema}}.bounce_counts add column if not exists account_complained integer not null default 0;

---- create above / drop below ----

alter table {{.Schema}}.bounce_counts drop column account_complained;
alter table {{.Schema}}.bounce_counts drop column account_bounced;
alter table {{.Schema}}.report_counts drop column account_complained;
alter table {{.Schema}}.report_counts drop column account_bounced;
alter table {{.Schema}}.report_counts drop column account_delivered;
