package store

import (
	"testing"
	"time"
)

func TestTenantLimitStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	ids := uuids(p.ids())
	p.check(t, "pinned", map[string]planned{
		"load":    {sql: p.store.sql(tenantLimitsSQL), args: []any{[]string{"a"}}, reads: []string{"tenant_limits_pkey"}},
		"list":    {sql: p.store.sql(listTenantLimitsSQL), args: []any{"", planBatch, "a"}, reads: []string{"tenant_limits_pkey"}},
		"changes": {sql: p.store.sql(changedTenantLimitsSQL), args: []any{time.Now()}, reads: []string{"tenant_limits_updated"}},
		"refund":  {sql: p.store.sql(refundWaitsSQL), args: []any{ids, ids}, reads: []string{"notification_queue_pkey"}},
	})
}
