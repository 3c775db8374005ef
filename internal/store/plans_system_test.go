package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemPlansOnEmptyTables(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.little = true
	p.fakeClaims()
	p.checkAll(t, "never analyzed")
	p.analyze(t)
	p.checkAll(t, "analyzed")
}

func TestSystemPlansOnFullTables(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	newPlanTables(t).checkFilled(t, 1_000_000)
}

// A burst after a drain must not scan the queue for each row: a claim of 1,000 took 39 s that way. The statistics show
// only the remaining rows, if any, which all belong to one endpoint.
func TestSystemPlansOnDrainedTables(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, left := range map[string]int{"nothing left": 0, "one left": 1, "20 left": 20} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkDrained(t, 20_000, left)
		})
	}
}

func checkDrained(t *testing.T, rows, left int) {
	p := newPlanTables(t)
	p.fill(t, rows)
	p.drain(t, left)
	p.fill(t, rows)
	p.claim(t)
	p.little = true
	p.checkAll(t, "filled again")
	p.analyze(t)
	p.checkAll(t, "analyzed")
}

// Dead rows stay in the indexes as long as any snapshot can see them.
func TestSystemPlansUnderAHeldSnapshot(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const dead, live = 300_000, 2_000
	p := newPlanTables(t)
	p.analyze(t)
	p.hold(t)
	p.addDeadRows(t, dead)
	p.fill(t, live)
	p.claim(t)
	p.little = true
	p.checkAll(t, "statistics of nothing")
	p.analyze(t)
	p.checkAll(t, "analyzed")
}

func TestSystemPlansOfDeliveries(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.fakeClaims()
	p.store.UseDeliveries()
	const key, due, deferred, log = "webhook_deliveries_pkey", "webhook_deliveries_due", "webhook_deliveries_deferred", "webhook_deliveries_log"
	const ofEndpoint, tests = "webhook_deliveries_endpoint_due", "webhook_deliveries_tests"
	const byID, byName = "tenant_endpoints_pkey", "tenant_endpoints_name"
	endpoint := anID.String()
	id := pgUUID(anID)
	claim := deliveryLaneColumns.args([]DeliveryLane{
		{Endpoint: endpoint, Limit: 30, Newest: 5},
		{Endpoint: endpoint, Limit: 1, Newest: 1, Probe: ProbeAny},
	}, 1<<10, id, "w", 1)
	ids := uuids(p.ids())
	start := cursorTime(Cursor{})
	_, forms := p.store.formsQuery(nil, []string{"a"}, []string{" "}, true, 0)
	plans := map[string]planned{
		"claim":              {sql: p.store.sql(claimDeliveriesSQL), args: claim, reads: []string{ofEndpoint, key}, sorts: 1},
		"search":             {sql: p.store.sql(dueEndpointsSQL), args: []any{start, planBatch, false}, reads: []string{due, ofEndpoint, tests, byID}},
		"endpoints":          {sql: p.store.sql(tenantEndpointsByIDSQL), args: []any{[]string{endpoint}}, reads: []string{byID}},
		"fan out":            {sql: p.store.sql(fanOutRecordedSQL), args: []any{ids}, reads: []string{"notification_outcomes_pkey", "notifications_pkey", byName}},
		"log":                {sql: p.store.sql(deliveryLogSQL), args: []any{endpoint, []int32{0, 2}, start, time.Now(), id, 50, nil}, reads: []string{log}, sorts: 1},
		"delivery":           {sql: p.store.sql(deliverySQL), args: []any{id, endpoint}, reads: []string{key}},
		"delivered":          {sql: p.store.sql(deliveredSQL), args: deliveredColumns.args([]Delivered{{ID: anID}}), reads: []string{key}},
		"count tests":        {sql: p.store.sql(pendingTestsSQL), args: []any{endpoint}, reads: []string{tests}},
		"claim tests":        {sql: p.store.sql(claimTestsSQL), args: []any{[]string{endpoint}, id, "w", 1, planBatch}, reads: []string{tests, key}},
		"pending own event":  {sql: p.store.sql(hasPendingOwnSQL), args: []any{endpoint}, reads: []string{"webhook_deliveries_own"}},
		"lag":                {sql: p.store.sql(deliveryLagSQL), reads: []string{due, ofEndpoint, byID}},
		"skipped":            {sql: p.store.sql(skippedEndpointsSQL), args: []any{"1"}, reads: []string{"webhook_deliveries_skipped", byName, byID}, sorts: 1},
		"retry skipped":      {sql: p.store.sql(retrySkippedSQL), args: []any{""}, reads: []string{"webhook_deliveries_skipped", key}},
		"forms":              {sql: p.store.sql(deliveryFormsSQL), args: forms, reads: []string{"webhook_deliveries_recipient"}},
		"one":                {sql: p.store.sql(loggedDeliverySQL), args: []any{endpoint, []int32{0, 2}, start, time.Now(), id, id, nil}, reads: []string{key}},
		"replay":             {sql: p.store.sql(replayDeliveriesSQL), args: []any{ids}, reads: []string{key}},
		"delete":             {sql: p.store.sql(deleteDeliveriesSQL), args: []any{"none", planBatch}, reads: []string{log, key}},
		"delete orphans":     {sql: p.store.sql(deleteOrphanedDeliveriesSQL), args: []any{ids, id}, reads: []string{key, byID}},
		"prune":              {sql: p.store.sql(pruneDeliveriesSQL), args: []any{start, 1, planBatch}, reads: []string{"webhook_deliveries_ended", key}},
		"pacing leases":      {sql: p.store.sql(takePacingLeasesSQL), args: []any{id, []string{endpoint}, []string{""}, []int64{1}}, reads: []string{byID}},
		"restart corrected":  {sql: p.store.sql(restartCorrectedSQL), args: []any{uuids([]uuid.UUID{anID}), []string{endpoint}, []string{""}}, reads: []string{byID, key}},
		"unannounced":        {sql: p.store.sql(unannouncedSQL), args: []any{1, planBatch}, reads: []string{"tenant_endpoints_given_up"}},
		"mark announced":     {sql: p.store.sql(markAnnouncedSQL), args: []any{[]string{endpoint}}, reads: []string{byID}},
		"disabled endpoints": {sql: p.store.sql(disabledEndpointsSQL), args: []any{1, 3}, reads: []string{"tenant_endpoints_given_up"}},
		"failing endpoints": {
			sql: p.store.sql(failingTenantEndpointsSQL), args: []any{3, 5}, free: true,
			reads: []string{"Seq Scan on tenant_endpoints"}, sorts: 1, most: 1000,
		},
		"repeated form": {
			sql: p.store.sql(hasEndpointOperationSQL), args: []any{"1", int64(1), "crm", "test_webhook", "ann", ""},
			reads: []string{"operations_tenant"}, bounds: map[string]string{"operations_tenant": "id) > "},
		},
		"erase by address": {
			sql: p.store.sql(eraseEventsOfAddress.deliveries), args: []any{"a", "a", nil}, reads: []string{"webhook_deliveries_address", byID},
		},
		"erase without hash": {
			sql: p.store.sql(eraseEventsWithoutHash.deliveries), args: []any{"a", "a", nil}, reads: []string{"webhook_deliveries_recipient", byID, jobByID},
		},
		"erase": {sql: p.store.sql(eraseEventsOfKey.deliveries), args: []any{"a", "a", nil}, reads: []string{"webhook_deliveries_recipient", byID}},
	}
	for name, reads := range map[string][]string{
		"backlogs": {deferred}, "resume": {deferred, key}, "resume probe": {deferred, key}, "release orphans": {due, key},
		"renew": {key}, "failed": {key}, "released": {key, byID},
	} {
		shared := p.eventPlans()[name]
		plans[name] = planned{sql: shared.sql, args: shared.args, reads: reads, sorts: shared.sorts}
	}
	p.analyze(t)
	_, err := p.pool.Exec(t.Context(), p.store.expand(`
		insert into @tenant_endpoints (id, tenant, name, target, url, topics, secret)
		select gen_random_uuid(), i, 'crm', '', '', '{}', '' from generate_series(1, 1000) i;
		insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, body)
		select gen_random_uuid(), gen_random_uuid(), '{endpoint}', now(), now(), 't', '' from generate_series(1, 1000)`, "{endpoint}", endpoint))
	require.NoError(t, err)
	p.check(t, "statistics of nothing", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}

// drain deletes all but the last jobs and parked events, and vacuums the tables.
func (p *planTables) drain(t *testing.T, left int) {
	t.Helper()
	p.exec(t, "delete from @outbox_events where id not in (select id from @outbox_events where endpoint = 'many' order by ctid desc limit $1)", left)
	for _, table := range []string{"notification_queue", "notification_outcomes"} {
		p.exec(t, "delete from @"+table+" where id not in (select id from @"+table+" order by ctid desc limit $1)", left)
	}
	p.exec(t, "delete from @notifications where id not in (select id from @notification_queue union all select id from @notification_outcomes)")
	p.exec(t, "truncate @notification_attempts, @rate_limit_reservations")
	p.exec(t, "vacuum analyze "+p.tableList(t))
}

// hold keeps a snapshot open until the test ends.
func (p *planTables) hold(t *testing.T) {
	t.Helper()
	tx, err := p.pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback(t.Context()) })
	var n int
	require.NoError(t, tx.QueryRow(t.Context(), "select count(*) from notifyq.notification_queue").Scan(&n))
}

// addDeadRows creates dead rows: it fills the queue (a tenth claimed) and the outbox (a third as many), and deletes
// everything. Claims start after those rows.
func (p *planTables) addDeadRows(t *testing.T, rows int) {
	t.Helper()
	fill := fillTables()
	p.filled = 2 * rows
	p.exec(t, fill["queue"], 0, p.filled-1)
	p.exec(t, fill["outbox"], 0, p.filled/3-1)
	p.exec(t, `update @notification_queue set status = 1, claim_token = id, locked_by = 'w', locked_at = now(), leased_until = now(),
		attempt_count = 1, first_attempt_at = now() where right(id::text, 1) = '0'`)
	p.low, p.lowEvent = p.last(t, "notification_queue"), p.last(t, "outbox_events")
	p.exec(t, "delete from @notification_queue")
	p.exec(t, "delete from @outbox_events")
}

// last returns a table's last position in claim order.
func (p *planTables) last(t *testing.T, table string) (m Cursor) {
	t.Helper()
	sql := "select next_attempt_at, id from notifyq." + table + " order by next_attempt_at desc, id desc limit 1"
	require.NoError(t, p.pool.QueryRow(t.Context(), sql).Scan(&m.At, &m.ID))
	return m
}

// fakeClaims creates fake claims for empty tables.
func (p *planTables) fakeClaims() {
	for i := range planBatch {
		p.jobs = append(p.jobs, Claimed{ID: uuid.New(), Location: RowLocation{BlockNumber: uint32(i), OffsetNumber: 1, Valid: true}})
		p.events = append(p.events, uuid.New())
	}
}
