package store

import (
	"testing"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemDiagnosisPlans(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.little = true
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	providers := func(tenant, index string) planned {
		return planned{
			sql: p.store.tenantProvidersText(tenant), args: []any{tenant, "EMAIL", planBatch, providersSample}, reads: []string{index, outcomeByID, queueByID},
		}
	}
	p.check(t, "analyzed", map[string]planned{
		"a tenant's providers":       providers("rare", "notifications_tenant"),
		"providers without a tenant": providers("", jobByID),
		"overdue request events":     {sql: p.store.sql(requestEventsOverdueSQL), reads: []string{"finished_jobs_pkey", "worker_options_pkey"}},
	})
}
