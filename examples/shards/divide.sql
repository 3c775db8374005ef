-- Deletes the tenants that belong to the other shard after a schema is copied; see docs/guides/restore.md.
-- Set the psql variable "schema" to the schema name, and "gone" to a condition that selects the tenants to delete:
--
--   psql "$NEW" -v schema=notifyq -v gone="tenant <> all ('{bolt,dune}')" -f divide.sql
\set ON_ERROR_STOP on
begin;
set local search_path = :schema;
create temp table gone on commit drop as select id from notifications where :gone;
analyze gone;
delete from notification_attempts t using gone where t.id = gone.id;
delete from outbox_events t using gone where t.job_id = gone.id;
delete from rate_limit_reservations t using gone where t.job_id = gone.id;
delete from delivery_reports t using gone where t.job_id = gone.id;
delete from category_usage t using gone where t.job_id = gone.id;
delete from category_policies where override and (:gone);
delete from job_owners where :gone;
delete from bounce_counts where :gone;
delete from report_rejections where tenant <> '' and (:gone);
delete from groups where tenant <> chr(10) and (:gone); -- keeps pauses in all tenants
delete from holds where tenant <> '' and (:gone);
delete from redrives where tenant is not null and (:gone);
delete from webhook_deliveries where endpoint_id in (select id from tenant_endpoints where :gone);
delete from tenant_endpoints where :gone;
delete from tenant_limits where tenant not in ('', chr(10)) and (:gone); -- keeps the defaults and the budgets
delete from user_notices where :gone;
delete from user_preferences where :gone;
delete from user_timings where :gone;
delete from user_contacts where :gone;
delete from users where :gone;
delete from tenant_senders where :gone;
delete from tenant_purges where :gone;
delete from tenant_backlogs where :gone;
delete from suppressions where tenant is not null and (:gone);
delete from tenant_usage where tenant <> chr(10) and (:gone);
delete from tenant_usage_log where tenant <> chr(10) and (:gone);
delete from tenant_rates where :gone;
delete from quota_reservations where tenant <> chr(10) and (:gone);
delete from notification_queue t using gone where t.id = gone.id;
delete from notification_outcomes t using gone where t.id = gone.id;
delete from notifications t using gone where t.id = gone.id;
commit;
