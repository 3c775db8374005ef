package store

import (
	"math"
	"time"
)

func (p *planTables) tenantListPlans() map[string]planned {
	today, tenants := DayOf(time.Now()), []string{"many", "rare"}
	audit := func(tenant *string) []any { return []any{tenant, int64(math.MaxInt64), "", "ann", 10, planBatch} }
	return map[string]planned{
		"names": {
			sql: p.store.sql(activeTenantsSQL), args: []any{"a", 50, int32(today - 30), int32(today)},
			reads: []string{"notifications_tenant", "tenant_usage_day"},
		},
		"backlogs": {sql: p.store.sql(tenantBacklogsSQL), args: []any{tenants, 50}, reads: []string{"notification_queue_tenant"}},
		"usage": {
			sql: p.store.sql(monthUsageSQL), args: []any{tenants, int32(today - 30), int32(today)},
			reads: []string{"tenant_usage_pkey", "tenant_usage_log_pkey"},
		},
		"audit log":          {sql: p.store.sql(auditLogSQL), args: audit(nil), reads: []string{"operations_pkey", "operations_bulk", "users_ref"}},
		"tenant's audit log": {sql: p.store.sql(auditLogOfTenantSQL), args: audit(new("rare")), reads: []string{"operations_tenant", "operations_bulk", "users_ref"}},
	}
}
