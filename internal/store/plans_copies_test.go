package store

import (
	"testing"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemPlansOfCopies(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.fakeClaims()
	p.fillEmpty(t, smallRows)
	p.analyze(t)

	const origins, queue = "database_origins_pkey", "notification_queue_pkey"
	const deliveries, requests = "webhook_deliveries_pkey", "notice_requests_pkey"
	ids := uuids(p.ids())
	id := pgUUID(anID)

	sql := p.store.sql
	p.check(t, "analyzed", map[string]planned{
		"jobs": {sql: sql(copiedJobsSQL), args: []any{pgUUID(uuid.Nil), pgUUID(uuid.Max), planBatch}, reads: []string{queue}},
		"older work": {
			sql:   sql(olderWorkSQL),
			args:  []any{pgUUID(uuid.Nil), farPast},
			reads: []string{queue, "notice_requests_due", "notice_requests_postponed", "webhook_deliveries_due"},
		},
		"wake jobs":         {sql: sql(wakeCopiedJobsSQL), args: []any{ids}, reads: []string{queue}},
		"hold notice":       {sql: sql(holdNoticeSQL), args: []any{id, true, true}, reads: []string{requests, origins}},
		"wake notices":      {sql: sql(wakeCopiedNoticesSQL), args: []any{planBatch}, reads: []string{"notice_requests_postponed", requests}},
		"hold deliveries":   {sql: sql(holdDeliveriesSQL), args: []any{ids, id}, reads: []string{deliveries, origins}},
		"cancel deliveries": {sql: sql(cancelDeliveriesSQL), args: []any{ids, id}, reads: []string{deliveries}},
		"wake deliveries":   {sql: sql(wakeCopiedDeliveriesSQL), args: []any{planBatch}, reads: []string{"webhook_deliveries_due", deliveries}},
	})
}
