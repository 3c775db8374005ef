package store

import (
	"testing"
	"time"
)

func TestUsageStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	const totals, log, reserved, queue = "tenant_usage_pkey", "tenant_usage_log_pkey", "quota_reservations_pkey", "notification_queue_pkey"
	p.check(t, "pinned", map[string]planned{
		"all":     {sql: p.store.sql(dailyUsageSQL), args: (&UsageFilter{}).args(planBatch), reads: []string{"tenant_usage_day", log}, sorts: 1},
		"tenant":  {sql: p.store.sql(dailyUsageOfTenantSQL), args: (&UsageFilter{Tenant: new("a")}).args(planBatch), reads: []string{totals, log}, sorts: 1},
		"compact": {sql: p.store.sql(compactUsageSQL), args: []any{planBatch}, reads: []string{log}, walks: true, bounds: map[string]string{log: "id = "}},
		"rate":    {sql: p.store.sql(rateBucketSQL), args: []any{"a"}, reads: []string{"tenant_rates_pkey"}},
		"promote": {sql: p.store.sql(promoteSQL), args: []any{uuids(p.ids()), time.Now()}, reads: []string{queue}},
		"prune":   {sql: p.store.sql(pruneQuotaSQL), args: []any{planBatch}, reads: []string{reserved}, walks: true},
		"release": {
			sql: p.store.sql(releaseQuotaSQL), args: quotaReservationColumns.args(make([]QuotaReservation, planBatch)),
			reads: []string{reserved}, bounds: map[string]string{reserved: "job_id = "},
		},
		"quota": {
			sql: p.store.sql(quotaUseSQL), args: []any{"a", "EMAIL", uuids(p.ids())},
			reads: []string{totals, log, reserved, queue, "notification_attempts_pkey", "notification_outcomes_pkey"},
		},
		"full quota": {
			sql: p.store.sql(fullQuotaUseSQL), args: []any{"a", "EMAIL"},
			reads: []string{totals, log, reserved, queue, "notification_attempts_pkey", "notification_outcomes_pkey"},
		},
	})
}
