-- "notifyq status" reads hourly counts instead of jobs. check_invariants() no longer depends on the queue's statistics.

---- step: add soft bounces to report_counts ----
alter table {{.Schema}}.report_counts add column if not exists soft_bounced bigint not null default 0;

---- step: fix the plan of check_invariants ----
alter function {{.Schema}}.check_invariants() set enable_nestloop = off set jit = off;

---- create above / drop below ----

alter function {{.Schema}}.check_invariants() reset enable_nestloop reset jit;
alter table {{.Schema}}.report_counts drop column soft_bounced;
