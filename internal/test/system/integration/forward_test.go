package integration

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

func (b *bundle) requestsTo(database string, ns ...notifyq.Notification) []notifyq.Event {
	b.t.Helper()
	requests := make([]notifyq.Event, len(ns))
	for i, n := range ns {
		var err error
		requests[i], err = forward.Event(database, n)
		require.NoError(b.t, err)
	}
	return requests
}

func (b *bundle) publishAll(events []notifyq.Event) (ids []uuid.UUID) {
	b.t.Helper()
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for batch := range slices.Chunk(events, notifyq.MaxEventBatch) {
			written, err := b.client.PublishManyTx(b.t.Context(), tx, batch)
			require.NoError(b.t, err)
			ids = append(ids, written...)
		}
	})
	return ids
}

var writtenAtMember = regexp.MustCompile(`"writtenAt":"[^"]*"`)

func (b *bundle) requestOfAge(age time.Duration, n notifyq.Notification) notifyq.Event {
	request := b.requestsTo("north", n)[0]
	request.Body = writtenAtMember.ReplaceAll(request.Body, fmt.Appendf(nil, `"writtenAt":%q`, time.Now().Add(-age).Format(time.RFC3339Nano)))
	return request
}

func (b *bundle) forwardReceiver() *forward.Receiver {
	b.t.Helper()
	receiver, err := forward.NewReceiver(b.client, forward.Config{MaxAge: 24 * time.Hour, Channels: []notifyq.Channel{notifyq.ChannelEmail}})
	require.NoError(b.t, err)
	return receiver
}

func (b *bundle) storeRequests(requests ...notifyq.Event) []error {
	return b.forwardReceiver().Store(b.t.Context(), requests)
}

func (b *bundle) relayTo(database string, target *bundle) {
	b.t.Helper()
	cfg := b.relayConfig(nil)
	cfg.Concurrency = 0
	cfg.MaxAttempts = 1

	relay, err := target.forwardReceiver().NewRelay(b.Pool, database, cfg)
	require.NoError(b.t, err)
	b.startRun(relay.Run)
}

func (b *bundle) awaitRowCount(from string, want int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return b.count(from) == want }, patience, poll, from)
}

func requireRequestRefused(t *testing.T, err error, text string) {
	t.Helper()
	require.ErrorContains(t, err, text)
	require.True(t, notifyq.IsPermanent(err))
}

func TestOnlyARelayThatNamesRequestsTakesThem(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	request := b.requestsTo("north", email("a"))[0]
	request.ID = uuid.New()
	request.Headers = nil
	lookalike := notifyq.Event{Topic: request.Topic, Channel: request.Channel, Body: request.Body, Key: "k", Ordered: true}
	ids := b.publishAll([]notifyq.Event{request, lookalike})

	others := acknowledging()
	for _, topics := range []string{"*", "*,@notifyq,@application,notifyq.*,notifyq.forward.south.*"} {
		r := b.relay(others, taking(topics))
		b.awaitPublished(ids[1], b.publish(1)[0])
		b.awaitRegistered(1)
		require.Contains(t, fmt.Sprint(b.health(b.client, "warning no_relay").Problems), "@forward")
		require.NoError(t, r.stop())
	}
	require.Empty(t, others.sent(ids[0]))

	broker := acknowledging()
	b.relay(broker, taking("@forward"))
	require.Equal(t, request.Body, b.next(broker).Body)
	b.awaitRowCount("@outbox_events", 3)
	b.awaitPublished(ids[1]) // an application's event is kept, whatever its topic
}

func TestRequestCannotChangeItsTenantOrTopic(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		request := b.requestsTo("north", email("a"))[0]
		_, err := b.client.ForTenant("acme").PublishTx(t.Context(), tx, request)
		require.ErrorContains(t, err, "set Notification.Tenant")

		request.Channel = ""
		_, err = b.client.PublishTx(t.Context(), tx, request)
		require.ErrorContains(t, err, "Channel")

		request.Topic = "orders"
		_, err = b.client.PublishTx(t.Context(), tx, request)
		require.ErrorContains(t, err, "Topic")
	})
}

// An unexported field would break cmp.Diff, and conversions to an application's own struct.
func TestEventHasOnlyExportedFields(t *testing.T) {
	t.Parallel()
	for _, field := range reflect.VisibleFields(reflect.TypeFor[notifyq.Event]()) {
		require.True(t, field.IsExported(), field.Name)
	}
}

func TestForwardingWorksWithDatabaseSQLAndWithoutPreparedStatements(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for i, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := b.Pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		b.client = b.newClient(pool, notifyq.ClientConfig{})

		database := fmt.Sprint("north-", i)
		requests := b.requestsTo(database, emails(database, 3)...)
		db := stdlib.OpenDBFromPool(pool)
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		_, err = b.client.PublishSQLTx(t.Context(), tx, requests[0])
		require.NoError(t, err)
		_, err = b.client.PublishManySQLTx(t.Context(), tx, requests[1:])
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		require.NoError(t, db.Close())

		relay, err := b.forwardReceiver().NewRelay(pool, database, b.relayConfig(nil))
		require.NoError(t, err)
		b.startRun(relay.Run)
		b.awaitRowCount("@outbox_events", 0)
		require.Equal(t, 3*(i+1), b.count("@notifications"))
	}
}

func TestPurgeDeletesWaitingAndParkedRequests(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publishAll(b.requestsTo("north", tenantJob("acme", "a"), tenantJob("acme", "b"), tenantJob("other", "a")))
	b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'refused' where id = $1`, ids[0])

	_, err := b.client.PurgeTenant(t.Context(), "acme", operator)
	require.NoError(t, err)
	b.exec(`update @tenant_purges set started_at = started_at - interval '1 minute'`)

	webhook := acknowledging()
	require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema:    b.Schema,
		Publisher: webhook,
		Relay:     notifyq.RelayConfig{Topics: "*"},
	})))
	require.Zero(t, b.count("@outbox_events where tenant = 'acme'"))
	require.Equal(t, 1, b.count("@outbox_events where tenant = 'other'"))
	require.Empty(t, webhook.sent(ids[2]))
}

// The receiver looks these up before the client validates them.
func TestRequestWithAnUnusableKeyOrTenantIsRefused(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	valid := b.requestsTo("north", tenantJob("acme", "order"))[0]

	requests := []notifyq.Event{valid}
	for _, name := range []string{"acme", "order"} {
		for _, text := range []string{`\u0000`, `\ud800`, "\xff", `\n`, strings.Repeat("x", 10_000)} {
			requests = append(requests, notifyq.Event{Body: bytes.Replace(valid.Body, []byte(name), []byte(text), 1)})
		}
	}

	results := b.storeRequests(requests...)
	require.NoError(t, results[0])
	for _, err := range results[1:] {
		requireRequestRefused(t, err, "must")
	}
}

func TestLockedKeyDelaysNoOtherRequest(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ns := emails("order", 3)
	ns[2].Fallback = &notifyq.Fallback{Channel: notifyq.ChannelEmail, Recipient: "other@example.test", Payload: ns[2].Payload}
	requests := b.requestsTo("north", ns...)

	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.ScheduleTx(t.Context(), tx, ns[0])
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()

		results := b.forwardReceiver().Store(ctx, requests)
		require.Equal(t, []error{nil, nil}, results[1:])
		require.Error(t, results[0])
		require.False(t, notifyq.IsPermanent(results[0]))
	})
	require.Equal(t, []error{nil, nil, nil}, b.storeRequests(requests...))
}

func TestReceiverSplitsABatchThatTimesOut(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`create function @time_out() returns trigger language plpgsql as $$ begin raise query_canceled; end $$`)
	b.exec(`create trigger slow before insert on @notifications for each row
		when (new.idempotency_key like 'slow%') execute function @time_out()`)

	batches := 0
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{TraceContext: func(context.Context) string {
		batches++
		return ""
	}})

	results := b.storeRequests(b.requestsTo("north", slices.Concat(emails("slow", 64), emails("quick", 64))...)...)
	require.Equal(t, make([]error, 64), results[64:])
	require.NotContains(t, results[:64], nil)
	require.False(t, slices.ContainsFunc(results, notifyq.IsPermanent))
	require.Less(t, batches, 64, "each timeout takes time, so splitting must end early")
}

func TestReceiverReportsEachRequest(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitTenant("full", notifyq.TenantLimits{Backlog: 1})
	require.NoError(t, b.client.Policies().Set(t.Context(), "code", notifyq.Policy{ExpireAfter: time.Hour}, operator))
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{Validate: func(n notifyq.Notification) error {
		if n.Group == "panics" {
			panic("validator")
		}
		return nil
	}})

	tomorrow := time.Now().Add(24 * time.Hour)
	cases := []struct {
		age     time.Duration
		edit    func(n *notifyq.Notification)
		refused string
		retried string
	}{
		{edit: ownedBy("full")},
		{edit: ownedBy("full"), retried: "backlog"},
		{edit: ownedBy("acme"), age: 25 * time.Hour, refused: "MaxAge"},
		{edit: ownedBy("acme"), age: -time.Hour, retried: "clocks"},
		{edit: func(n *notifyq.Notification) { n.Group = "panics" }, retried: "panic"},
		{edit: func(n *notifyq.Notification) { n.Channel = "EMIAL" }, refused: "must be one of"},
		{edit: func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(-time.Minute) }, refused: "expired"},
		{edit: func(n *notifyq.Notification) { n.Category = "code" }, age: 2 * time.Hour, refused: "expired"},
		{age: 2 * time.Hour, edit: func(n *notifyq.Notification) {
			n.Category = "code"
			n.SendAt = tomorrow
		}},
	}

	var requests []notifyq.Event
	for i, c := range cases {
		n := email(fmt.Sprint(i))
		c.edit(&n)
		requests = append(requests, b.requestOfAge(c.age, n))
	}
	requests[0].Headers["traceparent"] = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

	for range 2 {
		results := b.storeRequests(append(requests, notifyq.Event{Body: []byte("{")})...)
		requireRequestRefused(t, results[len(cases)], "valid JSON")
		for i, c := range cases {
			switch {
			case c.refused != "":
				requireRequestRefused(t, results[i], c.refused)
			case c.retried != "":
				require.ErrorContains(t, results[i], c.retried)
				require.False(t, notifyq.IsPermanent(results[i]))
			default:
				require.NoError(t, results[i])
			}
		}
	}

	require.Equal(t, 2, b.count("@notifications"))
	require.Equal(t, 1, b.count("@notifications where scheduled_at > now() + interval '23 hours'"))
	require.Equal(t, 1, b.count("@notifications where trace_context like '00-0af7%'"))
	require.Zero(t, b.count("@outbox_events"))
}

func TestReplayedRequestCreatesNoSecondJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := tenantJob("acme", "a")
	request := b.requestOfAge(time.Hour, n)
	require.Equal(t, []error{nil, nil}, b.storeRequests(request, request))
	require.NoError(t, b.storeRequests(b.requestOfAge(48*time.Hour, n))[0], "its job exists")

	_, err := b.client.EraseRecipient(t.Context(), n.Recipient)
	require.NoError(t, err)
	b.storeRequests(request)
	require.Equal(t, 1, b.count("@notifications"))

	_, err = b.client.PurgeTenant(t.Context(), "acme", operator)
	require.NoError(t, err)
	requireRequestRefused(t, b.storeRequests(b.requestOfAge(0, tenantJob("acme", "b")))[0], "purged")

	b.exec(`update @tenant_purges set started_at = started_at - interval '1 minute'`)
	require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema:    b.Schema,
		Publisher: acknowledging(),
		Relay:     notifyq.RelayConfig{Topics: "*"},
	})))
	require.Zero(t, b.count("@notifications"))
	requireRequestRefused(t, b.storeRequests(request)[0], "last purge")
	require.NoError(t, b.storeRequests(b.requestOfAge(0, tenantJob("acme", "c")))[0])
}

func TestReplayOfARepeatedKeyCreatesNoSecondJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := email("order")
	changed := email("changed")
	require.Equal(t, make([]error, 3), b.storeRequests(b.requestsTo("north", n, changed, email("other"))...))
	b.runDue(b.config(accepting()))

	// The service writes the key again, an hour before retention would delete its job.
	b.exec(`update @notification_outcomes set finished_at = now() - interval '23 hours'`)
	repeated := b.requestOfAge(0, n)
	require.Equal(t, []error{nil, nil}, b.storeRequests(repeated, repeated))

	changed.ExpiresAt = time.Now().Add(time.Hour)
	require.ErrorIs(t, b.storeRequests(b.requestOfAge(0, changed))[0], notifyq.ErrKeyReused)

	require.Equal(t, 1, b.pruneAfter(2*time.Hour), "only the other job")
	require.NoError(t, b.storeRequests(b.requestOfAge(2*time.Hour, n))[0])
	require.Zero(t, b.count("@notification_queue"))

	require.Equal(t, 2, b.pruneAfter(23*time.Hour), "a replay does not restart the retention")
	requireRequestRefused(t, b.storeRequests(b.requestOfAge(25*time.Hour, n))[0], "MaxAge")
}

// pruneAfter lets time pass for the finished jobs, and returns how many of them a retention of a day then deletes.
func (b *bundle) pruneAfter(d time.Duration) int {
	b.t.Helper()
	// Retention also reads the time in a job's ID, so the day passes in the columns instead.
	const shift = `update @notification_outcomes set finished_at = finished_at + $1, repeated_at = repeated_at + $1`
	b.exec(shift, 24*time.Hour-d)
	defer b.exec(shift, -24*time.Hour)

	c := core.Of(b.client)
	pruned, err := c.Store.PruneJobs(b.t.Context(), c.Pool, uuid.Nil, -time.Second, 100)
	require.NoError(b.t, err)
	return pruned.Deleted
}

func TestRepeatedKeyIsRetriedIfRetentionDeletesItsJobFirst(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := email("order")
	require.NoError(t, b.storeRequests(b.requestOfAge(0, n))[0])
	b.runDue(b.config(accepting()))

	c := core.Of(b.client)
	_, err := c.Store.ArchiveJobs(t.Context(), c.Pool, uuid.Nil, -time.Second, 100, func(pgx.Tx, []store.Archived) error {
		results := b.storeRequests(b.requestsTo("north", n, email("other"))...)
		require.Error(t, results[0], "a later replay would send it")
		require.False(t, notifyq.IsPermanent(results[0]))
		require.NoError(t, results[1])
		return nil
	})
	require.NoError(t, err)
}

func TestTimeInTransitCountsTowardsAPolicysExpiry(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	expireAfter := func(d time.Duration) {
		require.NoError(t, b.client.Policies().Set(t.Context(), "code", notifyq.Policy{ExpireAfter: d}, operator))
	}
	code := func(key string, age time.Duration, sendAt time.Time) notifyq.Event {
		n := email(key)
		n.Category = "code"
		n.SendAt = sendAt
		n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelEmail, Recipient: "other@example.test", Payload: n.Payload}
		return b.requestOfAge(age, n)
	}

	expireAfter(time.Hour)
	require.Equal(t, make([]error, 4), b.storeRequests(
		code("late", 45*time.Minute, time.Time{}),
		code("later", 55*time.Minute, time.Time{}),
		code("prompt", 0, time.Time{}),
		code("scheduled", 55*time.Minute, time.Now().Add(-time.Minute)),
	))

	require.NoError(t, notifyqtest.Advance(t.Context(), b.Pool, b.Schema, 10*time.Minute))
	expireAfter(50 * time.Minute) // which "later" had passed before it arrived
	b.runDue(b.config(accepting()))

	const keys = `select array_agg(n.idempotency_key order by n.idempotency_key) from @notifications n join @notification_outcomes o using (id) where `
	require.Equal(t, []string{"prompt", "scheduled"}, one[[]string](b, keys+"o.status = 2"))
	require.Equal(t, []string{"late", "later"}, one[[]string](b, keys+"o.reason = 'expired' and n.fallback_for is null"))
}

func TestTimeInTransitShortensAWindowButNoDeadline(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for age, want := range map[time.Duration]time.Duration{0: time.Hour, 15 * time.Minute: 45 * time.Minute, 2 * time.Hour: 10 * time.Second} {
		item := email(fmt.Sprint("item-", age))
		item.Digest = &notifyq.Digest{Window: time.Hour}
		primary := email(fmt.Sprint("primary-", age))
		primary.Fallback = &notifyq.Fallback{After: time.Hour, Channel: notifyq.ChannelEmail, Recipient: "other@example.test", Payload: primary.Payload}

		requests := []notifyq.Event{b.requestOfAge(age, item), b.requestOfAge(age, primary)}
		require.Equal(t, make([]error, 4), b.storeRequests(slices.Concat(requests, requests)...))

		const waitSQL = `select extract(epoch from q.next_attempt_at - n.created_at)::float8
			from @notifications n join @notification_queue q on q.id = coalesce(n.fallback_id, n.id) where n.idempotency_key = $1`
		require.InEpsilon(t, want.Seconds(), one[float64](b, waitSQL, item.IdempotencyKey), 0.1)
		require.InDelta(t, time.Hour.Seconds(), one[float64](b, waitSQL, primary.IdempotencyKey), 0, "the primary gets its chance")
	}
}

func TestRequestsForAMisspelledDatabaseCanBeDiscarded(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	ids := b.publishAll(b.requestsTo("nroth", emails("order", 3)...))
	topic, _ := forward.Topics("nroth")

	b.relay(acknowledging())
	b.awaitRegistered(1)
	require.ErrorIs(t, b.client.DiscardEvent(ctx, ids[0], operator), notifyq.ErrNotDiscardable, "its relay may be starting")

	b.ageRelays(3)
	require.Contains(t, fmt.Sprint(b.health(b.client, "warning no_relay").Problems), "discard")
	require.Empty(t, b.blocked())

	listed := b.failingEvents(topic)
	require.Len(t, listed, 3)
	require.Equal(t, notifyq.ParkedNoRelay, listed[0].Reason)

	require.NoError(t, b.client.DiscardEvent(ctx, ids[0], operator))
	_, err := b.client.DiscardEvents(ctx, b.countForDiscard(topic, 2))
	require.NoError(t, err)
	require.Zero(t, b.count("@outbox_events"))
}

func TestShorterRetentionLimitsTheAgeOfRequests(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.named("worker", notifyq.ChannelEmail)
	cfg.Retention = time.Hour
	b.start(cfg)
	b.awaitRegistered(1)

	results := b.storeRequests(b.requestOfAge(time.Hour, email("a")), b.requestOfAge(time.Minute, email("b")))
	requireRequestRefused(t, results[0], "within 1h0m0s")
	require.NoError(t, results[1])
}

func TestSystemReceiverSplitsLargeBatches(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ns := emails("large", 70)
	for i := range ns {
		ns[i].Payload = []byte(`"` + strings.Repeat("x", 1_000_000) + `"`)
	}

	require.Equal(t, make([]error, len(ns)), b.storeRequests(b.requestsTo("north", ns...)...))
	require.Equal(t, len(ns), b.count("@notifications"))
}

func TestDirectRelayParksRefusalsAndOutlastsAFullBacklog(t *testing.T) {
	t.Parallel()
	source := newBundle(t)
	north := newBundle(t)
	north.limitTenant("full", notifyq.TenantLimits{Backlog: 1})

	blocked := emails("full", 600)
	for i := range blocked {
		blocked[i].Tenant = "full"
	}
	source.publishAll(source.requestsTo("north", blocked...))
	source.publishAll([]notifyq.Event{source.requestOfAge(48*time.Hour, email("stale"))})
	source.publishAll(source.requestsTo("north", tenantJob("other", "a")))

	source.relayTo("north", north)
	north.awaitRowCount("@notifications where tenant = 'other'", 1)
	source.awaitRowCount("@outbox_events where failure_count > 0", 600)

	north.limitTenant("full", notifyq.TenantLimits{})
	source.awaitRowCount("@outbox_events", 1)
	require.Equal(t, 601, north.count("@notifications"))
	require.Equal(t, 1, source.count("@outbox_events where parked_reason = 'refused' and last_error like '%MaxAge%'"))
}

func TestSilentDatabaseDelaysNoOther(t *testing.T) {
	t.Parallel()
	source := newBundle(t)
	north := newBundle(t)
	south := newBundle(t)

	silence, err := south.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer silence.Rollback(t.Context())

	_, err = silence.Exec(t.Context(), south.sql(`lock @notifications`))
	require.NoError(t, err)

	source.publishAll(source.requestsTo("south", emails("south", 600)...))
	source.relayTo("south", south)
	source.relayTo("north", north)
	require.Eventually(t, func() bool { return source.count("@outbox_events where claim_token is not null") > 0 }, patience, poll)

	source.publishAll(source.requestsTo("north", emails("north", 10)...))
	north.awaitRowCount("@notifications", 10)
	require.Zero(t, source.count("@outbox_events where failure_count > 0"), "no timeout has passed")

	require.NoError(t, silence.Rollback(t.Context()))
	south.awaitRowCount("@notifications", 600)
}

func TestSystemHighRequestPassesABacklog(t *testing.T) {
	t.Parallel()
	source := newBundle(t)
	north := newBundle(t)

	// The campaign stays in flight until the HIGH request is stored.
	began := make(chan struct{})
	noteBegan := sync.OnceFunc(func() { close(began) })
	release := make(chan struct{})
	defer close(release)

	north.client = north.newClient(north.Pool, notifyq.ClientConfig{Validate: func(n notifyq.Notification) error {
		if n.Priority != notifyq.PriorityHigh {
			noteBegan()
			<-release
		}
		return nil
	}})

	source.publishAll(source.requestsTo("north", emails("campaign", 8000)...))
	source.relayTo("north", north)
	<-began

	code := email("code")
	code.Priority = notifyq.PriorityHigh
	source.publishAll(source.requestsTo("north", code))
	north.awaitRowCount("@notifications", 1)
	require.Zero(t, source.count("@outbox_events where failure_count > 0"), "no timeout has passed")
}
