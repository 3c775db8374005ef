package store

import "testing"

func TestFallbackAndSensitiveStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	const jobs, queue = "notifications_pkey", "notification_queue_pkey"
	ids := uuids(p.ids())
	p.check(t, "pinned", map[string]planned{
		"decided":   {sql: p.store.sql(decidedFallbacksSQL), args: []any{ids}, reads: []string{jobs, queue}},
		"of jobs":   {sql: p.store.sql(fallbacksOfSQL), args: []any{ids}, reads: []string{jobs}},
		"erase":     {sql: p.store.sql(erasePrimariesSQL), args: []any{ids}, reads: []string{jobs}},
		"sensitive": {sql: p.store.sql(addSensitiveSQL), args: []any{ids, []string{"1"}}, reads: []string{queue}},
	})
}
