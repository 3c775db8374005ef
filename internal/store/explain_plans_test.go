package store

import "time"

// explainPlans find why one job among millions is waiting.
func (p *planTables) explainPlans() map[string]planned {
	id := pgUUID(p.ids()[0])
	reads := []string{
		"channel_states_pkey", "holds_pkey", "notification_queue_flow", "notification_queue_pkey", "operations_channel", "rate_limit_reservations_pkey",
	}
	const most = 2 * (AheadCap + 1)
	return map[string]planned{
		"situation": {
			sql: p.store.sql(situationSQL), args: []any{id, AheadCap + 1}, reads: append([]string{"notification_queue_due"}, reads...),
			bounds: map[string]string{"notification_queue_flow": "subqueue) = "}, most: most, walks: true,
		},
		"a tenant's situation": {sql: p.store.sql(situationForTenantSQL), args: []any{id, AheadCap + 1}, reads: reads, most: most, walks: true},
		"last attempt":         {sql: p.store.sql(lastUnknownSQL), args: []any{id}, reads: []string{"notification_attempts_pkey", "notifications_pkey"}},
		"holds":                {sql: p.store.sql(holdsSQL), args: []any{maxHolds}, reads: []string{"holds_pkey"}, sorts: 1},
		"holds on a job": {
			sql: p.store.sql(holdsOnSQL), args: []any{"EMAIL", []int16{4}, []string{"many"}, []string{""}, []int64{0}},
			reads: []string{"holds_pkey"}, bounds: map[string]string{"holds_pkey": "recipient = "},
		},
		"erase holds":         {sql: p.store.sql(eraseHoldsSQL), args: []any{int64(1), "many"}, reads: []string{"holds_pkey"}},
		"erase holds of jobs": {sql: p.store.sql(eraseHoldsOfJobsSQL), args: []any{int16(ScopeRecipient), uuids(p.ids())}, reads: []string{"holds_pkey"}},
		"the event of an end": {sql: p.store.sql(jobEventSQL), args: []any{id}, reads: []string{"notification_outcomes_pkey", "outbox_events_pkey"}},
		"operations of a job": {sql: p.store.sql(jobOperationsSQL), args: []any{id, storyCap}, reads: []string{"operations_job"}},
		"who redrove many": {
			sql: p.store.sql(bulkOperationSQL), args: []any{int64(1), time.Unix(0, 0), "redrive_many"}, reads: []string{"operations_pkey"},
			bounds: map[string]string{"operations_pkey": "id < "},
		},
		"events of a job": {
			sql: p.store.sql(jobEventsSQL), args: []any{id, storyCap}, sorts: 1,
			reads: []string{"notification_queue_pkey", "notification_outcomes_pkey", "outbox_events_pkey"},
		},
		"note who looks": {sql: p.store.sql(noteRevealSQL), args: []any{id, "many", "ann", "asked"}, reads: []string{"notifications_pkey"}},
		"reveal":         {sql: p.store.sql(revealSQL), args: []any{id}, reads: []string{"notifications_pkey", "notification_queue_pkey", "notification_outcomes_pkey"}},
		"keys that begin alike": {
			sql: p.store.sql(jobsByPrefixSQL), args: []any{"k1000", "k1000\U0010ffff", nil}, free: true, sorts: 1,
			reads: []string{"notifications_idempotency", "notifications_pkey", "notification_queue_pkey", "notification_outcomes_pkey"},
		},
		"a key of every tenant": {sql: p.store.sql(jobsByKeySQL), args: []any{"k1000"}, free: true, sorts: 1, reads: []string{"notifications_idempotency", "notification_queue_pkey", "notification_outcomes_pkey"}},
	}
}
