package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/test/level"
)

// eventPlans are the relay's statements and the bulk operations on parked events.
func (p *planTables) eventPlans() map[string]planned {
	claims := claimsOf(p.token, p.events...)
	key := []string{"outbox_events_pkey"}
	deferred := []string{"outbox_events_deferred", "outbox_events_pkey"}
	claimed := []string{"outbox_events_pending", "outbox_events_pkey", "notifications_pkey", "notification_outcomes_pkey"}
	all := parkedArgs("")
	parked := []string{"outbox_events_parked"}
	return map[string]planned{
		"claim": {
			sql:    p.store.sql(claimEventsSQL),
			args:   []any{cursorTime(p.lowEvent), pgUUID(p.lowEvent.ID), planBatch, 1 << 20, pgUUID(uuid.New()), "w", micros(time.Minute), true},
			reads:  claimed,
			bounds: map[string]string{"outbox_events_pending": "ROW(next_attempt_at, id) > ROW("},
		},
		"claim newest": {
			sql: p.store.sql(claimNewestEventSQL), args: []any{cursorTime(Cursor{}), pgUUID(uuid.Nil), 1, 1, pgUUID(uuid.New()), "w", micros(time.Minute), true},
			reads: claimed, walks: true,
		},
		"erase keys":   {sql: p.store.sql(eraseEventsOfKey.outbox), args: []any{"ada@example.test", nil, nil}, reads: []string{"outbox_events_recipient"}},
		"backlogs":     {sql: p.store.sql(eventBacklogsSQL), reads: deferred[:1]},
		"resume":       {sql: p.store.sql(resumeEventsSQL), args: []any{"many", planBatch}, reads: deferred, sorts: 1},
		"resume probe": {sql: p.store.sql(resumeProbeEventSQL), args: []any{"many", 1}, reads: deferred},
		"release orphans": {
			sql: p.store.sql(releaseOrphanedEventsSQL), args: []any{uuids([]uuid.UUID{p.token}), micros(time.Hour), micros(time.Hour)},
			reads: []string{"outbox_events_pending", "outbox_events_pkey"}, bounds: map[string]string{"outbox_events_pending": "next_attempt_at >= "},
		},
		"renew":     {sql: p.store.sql(renewEventsSQL), args: append(claims.args(), micros(time.Minute)), reads: key},
		"published": {sql: p.store.sql(publishedSQL), args: claims.args(), reads: key},
		"forwarded": {sql: p.store.sql(deleteForwardedSQL), args: claims.args(), reads: key},
		"failed":    {sql: p.store.sql(eventFailedSQL), args: p.store.failedArgs(p.failedEvents()), reads: key},
		"released":  {sql: p.store.sql(eventReleasedSQL), args: p.store.releasedArgs(p.releasedEvents()), reads: append(key, "webhook_endpoints_pkey")},
		"list": {
			sql: p.store.sql(parkedSQL), args: []any{pgUUID(uuid.Nil), planBatch}, walks: true,
			reads: parked, bounds: map[string]string{parked[0]: "id > "},
		},
		"count":   {sql: p.store.sql(parkedCountSQL), args: append(all, planBatch), reads: parked, walks: true},
		"redrive": {sql: p.store.sql(redriveEventsSQL), args: redriveArgs(""), walks: true, reads: append(parked, "outbox_events_pkey", "operations_paced")},
	}
}

func (p *planTables) failedEvents() (failed []EventFailed) {
	for _, id := range p.events {
		failed = append(failed, EventFailed{ID: id, Token: p.token, Error: "no", Parked: "exhausted", Endpoint: "many"})
	}
	return failed
}

func (p *planTables) releasedEvents() (released []EventReleased) {
	for _, id := range p.events {
		released = append(released, EventReleased{ID: id, Token: p.token, Disabled: EndpointKey{Name: "many", Target: "x"}})
	}
	return released
}

func parkedArgs(endpoint string) []any {
	return []any{optionalText(endpoint), optionalText(""), optionalTime(time.Time{}), pgUUID(uuid.Nil), true}
}

func redriveArgs(endpoint string) []any {
	return append(parkedArgs(endpoint), planBatch, micros(time.Second), "actor", "reason", nil, nil)
}

// endpointPlans cover the parked events of given endpoints. An endpoint with few events must not scan those of the others.
func (p *planTables) endpointPlans(name string) map[string]planned {
	index := []string{"outbox_events_parked_endpoint"}
	bounds := map[string]string{index[0]: "ROW(endpoint, id) > ROW("}
	return map[string]planned{
		"list":    {sql: p.store.sql(parkedAtSQL), args: []any{pgUUID(uuid.Nil), planBatch, name}, walks: true, reads: index, bounds: bounds},
		"redrive": {sql: p.store.sql(redriveEventsAtSQL), args: redriveArgs(name), walks: true, reads: append(index, "outbox_events_pkey", "operations_paced"), bounds: bounds},
		"count":   {sql: p.store.sql(parkedCountAtSQL), args: append(parkedArgs(name), planBatch), walks: true, reads: index, bounds: bounds},
		"held":    {sql: p.store.sql(heldSQL), args: []any{[]string{name, "unknown"}}, reads: []string{"outbox_events_held"}},
	}
}

// samplePlans measure the queue and the outbox.
func (p *planTables) samplePlans() map[string]planned {
	return map[string]planned{
		"outbox": {
			sql: p.store.sql(outboxSQL), args: []any{EventCap, []int32{1, 3, 10}}, most: 3 * EventCap, walks: true, sorts: 1, // of endpoints
			reads: []string{
				"outbox_events_pending", "outbox_events_failing", "outbox_events_parked", "outbox_events_pkey",
				"outbox_events_touched", "pg_class_oid_index", "webhook_endpoints_pkey",
			},
		},
		"a tenant's": {
			sql: p.store.tenantStatsText("rare"), args: []any{"rare", CountCap + 1, TenantCap + 1}, most: TenantCap, walks: true,
			reads: []string{
				"Seq Scan on channel_states", "notification_outcomes_tenant_status", "notification_queue_tenant", "notifications_tenant",
			},
		},
		"cancellations": {
			sql: p.store.sql(cancellationsSQL), args: []any{UnneededReasons, planBatch, nil}, reads: []string{"notification_outcomes_status"},
		},
		"a tenant's cancellations": {
			sql: p.store.sql(tenantCancellationsSQL), args: []any{UnneededReasons, planBatch, "rare"}, reads: []string{"notification_outcomes_tenant_status"},
			bounds: map[string]string{"notification_outcomes_tenant_status": "status >= "},
		},
		"channel states": {
			sql: p.store.sql(channelStatesSQL), args: []any{AheadCap + 1, limitedCap}, most: 9 * (AheadCap + 1), walks: true, sorts: 1, // of channels, of which there are three
			reads: []string{
				"Seq Scan on workers", "channel_states_pkey", "notification_queue_due", "operations_channel", "rate_limit_reservations_pkey",
				jobByID, outcomeByID, "tenant_limits_pkey",
			},
		},
		"outcomes": {
			sql: p.store.sql(outcomesSQL), args: []any{nil, nil, micros(time.Minute), nil, outcomesCap}, sorts: 1,
			reads: []string{"outcome_minutes_pkey"}, bounds: map[string]string{"outcome_minutes_pkey": "minute >= "},
		},
		"lag": {sql: p.store.sql(lagSQL), walks: true, reads: []string{"notification_queue_due", "channel_states_pkey"}},
	}
}

// The statistics are those of an empty table, and then of one in which nearly all events have the same topic or key.
func TestSystemPlansBehindABlockedTopicAndKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)

	const backlog = 10_000
	p.exec(t, `insert into @outbox_events (id, topic, key, body)
		select gen_random_uuid(), case when i <= $1 then 'blocked' else 't' || i % 10 end, 'k', 'b' from generate_series(1, $1::int + 500) i`, backlog)
	p.exec(t, `insert into @outbox_events (id, topic, key, body, order_key, seq, next_attempt_at)
		select md5(i::text)::uuid, 'o', 'k', 'b', case when i <= $1 then $2 else md5((i % 20)::text)::uuid end, i, 'infinity'
		  from generate_series(1, $1::int + 100) i`, backlog, anID)
	p.exec(t, `insert into @outbox_events (id, job_id, status, redrive_count, attempt_count)
		select gen_random_uuid(), gen_random_uuid(), 2, 0, 1 from generate_series(1, 100)`)
	p.exec(t, `insert into @outbox_signals select now(), id, order_key from @outbox_events where seq > $1::int - 1000`, backlog)

	first := uuid.MustParse("c4ca4238a0b923820dcc509a6f75849b") // md5('1')
	second := uuid.MustParse("c81e728d9d4c2f636f067f89cc14862c")
	p.exec(t, `update @outbox_events set claim_token = $2, locked_by = 'r', next_attempt_at = now() + '1 h' where id = $1`, first, p.token)

	const byID, byTime, byTopic, byKey = "outbox_events_pkey", "outbox_events_pending", "outbox_events_topic", "outbox_events_order"
	claim := func(st statement, topic topics.Topic, index string) planned {
		return planned{
			sql:   p.store.sql(st),
			args:  p.store.topicClaimArgs(Claimant{"r", uuid.New(), time.Hour}, []DueTopic{{Topic: topic, Limit: 10}}, 1<<20),
			reads: []string{index, byID, "notifications_pkey", "notification_outcomes_pkey"},
			pages: 400,
		}
	}
	plans := map[string]planned{
		"topics":           {sql: p.store.sql(dueTopicsSQL), args: []any{"", topicPageSize}, reads: []string{byTopic}, pages: 60},
		"first outcome":    {sql: p.store.sql(firstDueOutcomeSQL), args: []any{2, 4}, reads: []string{byTime}, pages: 120},
		"arrivals":         {sql: p.store.sql(arrivalsSQL), args: []any{cursorTime(Cursor{}), pgUUID(uuid.Nil), 100}, reads: []string{byTime}, pages: 120},
		"by topic":         claim(claimByTopicSQL, topics.Topic{Name: "t1"}, byTopic),
		"newest by topic":  claim(claimNewestByTopicSQL, topics.Topic{Name: "t1"}, byTopic),
		"by status":        claim(claimByStatusSQL, topics.Sent, byTime),
		"newest by status": claim(claimNewestByStatusSQL, topics.Sent, byTime),
		"order in use":     {sql: p.store.sql(orderInUseSQL), reads: []string{byKey, "outbox_signals_pkey"}, pages: 10},
		"promote": {
			sql: p.store.sql(promoteHeadsSQL), args: (&HeadSearch{Signals: planBatch}).args(),
			reads: []string{byKey, byID, "outbox_signals_pkey", "tenant_purges_running"}, pages: 1200,
		},
		"sweep": {sql: p.store.sql(waitingHeadsSQL), args: []any{pgUUID(uuid.Nil), planBatch}, reads: []string{byKey}, pages: 250},
		"successors": {
			sql: p.store.sql(successorsSQL), args: successorArgs([]ClaimedEvent{{ID: first, OrderKey: anID}}, planBatch, 1<<20),
			reads: []string{byKey, "tenant_purges_running"}, pages: 120,
		},
		"end runs": {
			sql: p.store.sql(endRunsSQL), args: endRunsArgs([]EventRun{{IDs: []uuid.UUID{first, second}, Token: p.token}}),
			reads: []string{byID}, pages: 100,
		},
	}

	p.check(t, "stale", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}

func TestSystemPlansOfHealthBehindABlockedKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)

	waiting := level.Size(10_000, 100_000)
	p.exec(t, `insert into @outbox_events (id, topic, key, body, order_key, seq, next_attempt_at)
		select md5(i::text)::uuid, 'o', 'k', 'b', $2, i, 'infinity' from generate_series(1, $1::int) i`, waiting, anID)
	p.exec(t, `insert into @outbox_events (id, topic, key, body, failure_count, published_at)
		select gen_random_uuid(), 't' || i % 10, 'k', 'b', 1, case when i % 2 = 0 then now() end from generate_series(1, 4000) i`)
	p.exec(t, `insert into @outbox_signals select now(), id, order_key from @outbox_events where seq <= 10`)

	head := uuid.MustParse("c4ca4238a0b923820dcc509a6f75849b") // md5('1')
	p.exec(t, `update @outbox_events set failure_count = 3, next_attempt_at = now() + '1 h' where id = $1`, head)

	const byID, byTime, byKey, blocking = "outbox_events_pkey", "outbox_events_pending", "outbox_events_order", "outbox_events_blocking"
	sql, action := p.store.sql, []any{pgUUID(head), "actor", "reason"}
	plans := map[string]planned{
		"ordered":    {sql: sql(hasOrderedEventsSQL), reads: []string{byKey}, pages: 10},
		"signal lag": {sql: sql(signalLagSQL), args: []any{signalLagCap}, reads: []string{byKey, "outbox_signals_pkey"}, pages: 80},
		"count":      {sql: sql(blockedKeysSQL), args: []any{3, blockedKeysCap}, reads: []string{blocking}, pages: 10},
		"list": {
			sql: sql(blockingSQL), args: []any{pgUUID(uuid.Nil), planBatch, planBatch, indexedTopics(nil)},
			reads: []string{blocking, byKey, byID, "outbox_events_topic"}, pages: 120, sorts: 2, // of untaken heads, and of the page
		},
		"oldest due":    {sql: sql(oldestDueEventsSQL), args: []any{planBatch}, reads: []string{byTime}, pages: 120},
		"first written": {sql: sql(firstWrittenDueEventSQL), args: []any{planBatch, 3}, reads: []string{byTime}, pages: 120},
		"of a tenant":   {sql: sql(hasRecentEventsSQL), args: []any{"acme", planBatch}, reads: []string{byID}, pages: 120},
		"any job":       {sql: sql(hasAnyJobSQL), reads: []string{"notifications_pkey"}, pages: 10},
		"redrive":       {sql: sql(redriveEventSQL), args: action, reads: []string{byID}, pages: 100},
		"discard":       {sql: sql(discardEventSQL), args: append(action, indexedTopics(nil)), reads: []string{byID}, pages: 100},
	}

	p.check(t, "stale", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}

// A small topic must not cost more beside large ones, whether they are healthy, failing or parked.
func TestSystemPlansOfAFailingTopic(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)

	p.exec(t, `insert into @outbox_events (id, topic, key, body, failure_count, parked_at, parked_reason)
		select gen_random_uuid(), t.topic, 'k', 'b', t.failures, t.parked_at, t.reason
		  from (values ('healthy', 0, null, null), ('failing', 5, null, null), ('was refused', 1, now(), 'refused')) t(topic, failures, parked_at, reason),
		       generate_series(1, $1::int)`, level.Size(4000, 100_000))
	p.exec(t, `insert into @outbox_events (id, topic, key, body, failure_count, order_key, seq, next_attempt_at)
		select md5(i::text)::uuid, 'small', 'k', 'b', i % 2, md5(i::text)::uuid, i, now() - interval '1 hour' from generate_series(1, 10) i`)
	p.exec(t, `insert into @outbox_discards select md5(i::text)::uuid, now(), 0, 'small', '{}' from generate_series(1, 1000) i`)

	const byID, failed, byTopic, discards = "outbox_events_pkey", "outbox_events_failed_topic", "outbox_events_topic", "outbox_discards_pkey"
	first := uuid.MustParse("c4ca4238a0b923820dcc509a6f75849b") // md5('1')
	ids := uuids([]uuid.UUID{first})
	start := pgUUID(uuid.Nil)
	untaken := indexedTopics([]topics.Topic{{Name: "small"}})
	plan := func(st statement, args []any, sorts int, reads ...string) planned {
		return planned{sql: p.store.sql(st), args: args, reads: reads, pages: 250, sorts: sorts}
	}

	plans := map[string]planned{
		"health":       plan(failedTopicsSQL, []any{0, 3, topicPageSize, planBatch}, 1, failed), // an ordered aggregate
		"small topic":  plan(failedIDsSQL, []any{start, planBatch, "small"}, 1, failed),
		"large topic":  plan(failedIDsSQL, []any{pgUUID(first), planBatch, "failing"}, 1, failed),
		"list":         plan(failingSQL, []any{start, planBatch, "small", untaken}, 3, failed, byTopic, byID),
		"untaken keys": plan(untakenKeysSQL, []any{untaken, planBatch}, 0, byTopic),
		"overdue":      plan(overdueEventsSQL, []any{"small", cursorTime(Cursor{}), start, planBatch}, 0, byTopic),
		"redrive":      plan(redriveTopicSQL, append(BulkAction{}.args(), ids, "small", 0, 0), 0, byID),
		"discard":      plan(discardTopicSQL, append(BulkAction{}.args(), ids, "small", time.Now(), untaken, false), 0, byID),
		"retried":      plan(retriedIDsSQL, []any{start, planBatch, "failing"}, 1, failed),
		"parked":       plan(parkedIDsSQL, []any{start, planBatch, "was refused"}, 1, failed),
		"requests":     plan(forwardedRequestsSQL, []any{ids}, 0, byID),
		"tenants":      plan(forwardedTenantsSQL, []any{ids}, 0, byID),
		"find":         plan(findDiscardSQL, []any{pgUUID(first), "small"}, 0, discards),
		"batch":        plan(discardBatchSQL, []any{pgUUID(first), 0}, 0, discards),
		"prune":        plan(pruneDiscardsSQL, nil, 0, discards),
		"parked only":  plan(isParkedOnlySQL, []any{pgUUID(first), "small"}, 0, failed, discards),
	}

	p.check(t, "stale", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}

// These statements run with free plans, because the tables of processes are small. The outbox is not.
func TestSystemPlansOfRecentRelays(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)

	id := pgUUID(uuid.New())
	p.exec(t, `insert into @processes (id, role, name, settings) values ($1, 'relay', 'r', '[{"relay": {}}]')`, id)
	p.exec(t, `insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
		select gen_random_uuid(), i, false, false, 'w', '', '{}', '{}', '{}', '{}' from generate_series(1, 50) i`)
	p.exec(t, `insert into @outbox_events (id, topic, key, body, order_key, seq)
		select gen_random_uuid(), 't', 'k', 'b', md5(i::text)::uuid, i from generate_series(1, $1::int) i`, level.Size(2000, 100_000))

	plans := []planned{
		{sql: p.store.sql(rememberRelaySQL), args: []any{id, pgUUID(uuid.New())}, free: true},
		{sql: p.store.sql(markLastWorkersSQL), free: true},
		{sql: p.store.sql(recentProcessesSQL), free: true},
	}
	check := func() {
		for _, s := range plans {
			for _, mode := range planModes() {
				plan := p.explain(t, s, mode)
				for _, scan := range plan.Scans() {
					if scan.Relation != "pg_database" { // other tests add databases
						require.LessOrEqual(t, scan.Looked(), planBatch, "%s in\n%s", scan.By(), plan)
					}
				}
			}
		}
	}

	check()
	p.analyze(t)
	check()
}

func TestSystemPlansOfForwardedRequests(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)
	p.fillEmpty(t, smallRows)

	keys := []ForwardedKey{{Key: "a"}, {Tenant: "acme", Key: "b", Category: "codes", Group: "news"}}
	plans := map[string]planned{
		"states": {
			sql:  p.store.sql(forwardedStatesSQL),
			args: forwardedKeyColumns.args(keys),
			reads: []string{
				"notifications_idempotency", "notification_outcomes_pkey", "tenant_purges_pkey", "category_policies_pkey", "category_policies_expiry",
				"notifications_pkey", "groups_pkey",
			},
		},
		"repetitions": {
			sql:   p.store.sql(recordRepetitionsSQL),
			args:  repetitionColumns.args([]Repetition{{JobID: uuid.New(), WrittenAt: time.Now()}}),
			reads: []string{"notification_outcomes_pkey"},
		},
	}
	p.check(t, "analyzed empty", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}
