package store

import "testing"

func TestDigestStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	ids := uuids(p.ids())
	p.check(t, "pinned", map[string]planned{
		"held": {sql: p.store.sql(heldClaimsSQL), args: []any{ids, ids}, reads: []string{"notification_queue_pkey"}},
		"items": {
			sql: p.store.sql(digestItemsSQL), args: []any{"ann", "", "acme", "EMAIL", "", "ann", planBatch, 1 << 20},
			reads: []string{"notifications_digest_items", "notifications_pkey", "notification_queue_pkey", "groups_pkey"},
		},
		"end": {sql: p.store.sql(endDigestItemsSQL), args: []any{ids, pgUUID(anID)}, reads: []string{"notification_queue_pkey", "notifications_pkey"}},
	})
}
