package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// requestEvent is the body of a request.finished event.
type requestEvent struct {
	JobID, DecidedBy                uuid.UUID
	Outcome, Reason, IdempotencyKey string
	Sequence                        int
}

// requestConfig has request events, and providers whose result depends on the recipient.
func (b *bundle) requestConfig() notifyq.WorkerConfig {
	cfg := b.fallbackConfig(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, map[string]error{
			"refused@example.test": notifyq.Permanent(errNo), "silent@example.test": notifyq.Ambiguous(errNo),
		}[d.Recipient]
	})
	cfg.RequestEvents, cfg.RecoveryInterval = true, 200*time.Millisecond
	return cfg
}

func mailbox(name string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) {
		n.Recipient, n.OnAmbiguous = name+"@example.test", notifyq.AmbiguousPark
	}
}

func tomorrow(n *notifyq.Notification) { n.Delay = 24 * time.Hour }

func (b *bundle) startRequestEvents() {
	b.t.Helper()
	require.NoError(b.t, b.store.StartRequestEvents(b.t.Context(), b.Pool))
}

// publishRequests writes one batch of events, as a worker would.
func (b *bundle) publishRequests(limit int) (events int) {
	b.t.Helper()
	done, err := b.store.PublishRequestEvents(b.t.Context(), b.Pool, uuid.Nil, limit, true)
	assert.NoError(b.t, err)
	return done.Events
}

const requestEventsSQL = `@outbox_events where topic = 'request.finished'`

// requireOutcomes waits for a job's events, each given as its outcome and reason, and returns the last one.
func (b *bundle) requireOutcomes(id uuid.UUID, want ...string) (last requestEvent) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return b.count(requestEventsSQL+` and key = $1`, id.String()) >= len(want) }, patience, poll, "%v", want)
	var got []string
	for i, e := range one[[]requestEvent](b, `
		select jsonb_agg(convert_from(body, 'UTF8')::jsonb || jsonb_strip_nulls(jsonb_build_object('idempotencyKey', idempotency_key, 'reason', reason))
		                 order by created_at) from `+requestEventsSQL+` and key = $1`, id.String()) {
		require.Equal(b.t, []any{id, i + 1}, []any{e.JobID, e.Sequence})
		got, last = append(got, e.Outcome+"/"+e.Reason), e
	}
	require.Equal(b.t, want, got)
	return last
}

func TestEveryRequestGetsOneEvent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	want := map[uuid.UUID]string{}
	b.startRequestEvents()
	inGroup := func(name string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Group, n.Replace = name, true }
	}
	cancelled, expired := b.schedule(tomorrow, elseSMS), b.schedule(expiring, onChannel("PIGEON"))
	want[cancelled], want[expired] = "cancelled/cancel_requested", "failed/expired"
	want[b.schedule()] = "sent/"
	want[b.schedule(elseSMS)] = "sent/"
	want[b.schedule(mailbox("refused"))] = "failed/refused"
	want[b.schedule(mailbox("silent"), elseSMS)] = "unknown/ambiguous"
	want[b.schedule(mailbox("blocked"), elseSMS)] = "cancelled/suppressed"
	want[b.schedule(mailbox("skipped"))] = "cancelled/skipped"
	want[b.schedule(mailbox("erased"), tomorrow)] = "cancelled/erased"
	want[b.schedule(inGroup("g"), tomorrow)] = "cancelled/replaced"
	want[b.schedule(inGroup("g"), tomorrow)] = "cancelled/group_cancelled"
	rescued, fallback := b.scheduleWithFallback(mailbox("refused"))
	want[rescued] = "sent/"
	live := b.schedule(tomorrow)

	_, err := b.client.Cancel(ctx, cancelled, notifyq.Operation{Reason: "suppressed"})
	require.NoError(t, err)
	_, err = b.client.Group("g").Cancel(ctx, operator)
	require.NoError(t, err)
	_, err = b.client.EraseRecipient(ctx, "erased@example.test")
	require.NoError(t, err)
	_, err = b.client.Suppressions().Add(ctx, notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: "blocked@example.test"}, operator)
	require.NoError(t, err)
	b.exec(`with n as (update @notifications set expires_at = now() where id = $1) update @notification_queue set expires_at = now() where id = $1`, expired)
	cfg := b.requestConfig()
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		if d.Recipient == "skipped@example.test" {
			return notifyq.Skip("ann")
		}
		return nil
	}
	b.start(cfg)
	b.start(cfg)

	for id, outcome := range want {
		e, decider := b.requireOutcomes(id, outcome), id
		if id == rescued {
			decider = fallback
		}
		require.Equal(t, []any{decider, b.job(id).IdempotencyKey}, []any{e.DecidedBy, e.IdempotencyKey}, outcome)
	}
	b.awaitReportRows("@finished_jobs", 0)
	require.Equal(t, len(want), b.count("@outbox_events"), "there are no events for fallbacks, for jobs or for %s", live)
}

func TestRequestEventFollowsEachChangeOfTheOutcome(t *testing.T) {
	t.Parallel()
	b, calls := newBundle(t), new(atomic.Int64)
	cfg := b.config(notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		if calls.Add(1) <= 2 {
			return notifyq.Receipt{}, notifyq.Permanent(errNo)
		}
		return notifyq.Receipt{}, notifyq.Ambiguous(errNo)
	}))
	cfg.RequestEvents = true
	id := b.schedule(parkedForTenant)
	b.start(cfg)
	redrive := func(ends notifyq.Status) {
		_, err := b.client.Redrive(t.Context(), id, operator)
		require.NoError(t, err)
		b.await(id, ends)
		b.awaitReportRows("@finished_jobs", 0)
	}
	b.requireOutcomes(id, "failed/refused")
	redrive(notifyq.StatusFailed)
	redrive(notifyq.StatusDeadLettered)
	b.requireOutcomes(id, "failed/refused", "unknown/ambiguous")
	b.recordReports(reportOf(id, notifyq.ReportDropped))
	b.requireOutcomes(id, "failed/refused", "unknown/ambiguous", "failed/ambiguous")

	id = b.schedule(parkedForTenant)
	b.requireOutcomes(id, "unknown/ambiguous")
	b.prove(id)
	b.requireOutcomes(id, "unknown/ambiguous", "sent/reported")
}

func TestDigestItemsGetItsOutcomeInBoundedBatches(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.startRequestEvents()
	digested := func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} }
	sent, failed := b.scheduleMany(3, digested), b.scheduleMany(3, digested, mailbox("refused"))
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	cfg := b.requestConfig()
	cfg.RequestEvents = false
	b.start(cfg)
	b.awaitReportRows("@notification_outcomes", 8)
	b.exec(`delete from @finished_jobs where job_id = any($1)`, append(sent, failed...)) // as if the digests had ended much later

	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`select from @notifications where id in ($1, $2) for update`), sent[0], failed[0])
		require.NoError(t, err)
		require.Equal(t, 2, b.publishRequests(2), "one digest, without its locked item")
	})
	require.Equal(t, 1, b.publishRequests(2))
	require.Equal(t, 3, b.publishRequests(2))
	for i := range 3 {
		require.Equal(t, b.job(sent[i]).DigestID, b.requireOutcomes(sent[i], "sent/").DecidedBy)
		b.requireOutcomes(failed[i], "failed/refused")
	}
	require.Zero(t, b.count("@finished_jobs"))
}

func TestRequestEventHasNoErasedKey(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.startRequestEvents()
	keyed := func(n *notifyq.Notification) { n.IdempotencyKey += ":u@example.test" }
	before, after := b.schedule(keyed, tomorrow), b.schedule(keyed, tomorrow)
	_, err := b.client.Cancel(t.Context(), before, notifyq.Operation{Reason: "u@example.test has asked"})
	require.NoError(t, err)
	require.Equal(t, 1, b.publishRequests(10))
	_, err = b.client.EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Equal(t, 1, b.publishRequests(10))

	require.Empty(t, b.requireOutcomes(before, "cancelled/cancel_requested").IdempotencyKey)
	require.Equal(t, b.job(after).IdempotencyKey, b.requireOutcomes(after, "cancelled/erased").IdempotencyKey)
	require.Zero(t, b.count(`@outbox_events e where e::text || convert_from(body, 'UTF8') like '%example%'`))
}

func TestRequestEventReachesThePublisherWithoutAPoll(t *testing.T) {
	t.Parallel()
	b, publisher := newBundle(t), acknowledging()
	id := b.schedule(mailbox("refused"), func(n *notifyq.Notification) {
		n.Tenant = "acme"
		n.IdempotencyKey = "order-17"
		n.Group = "may"
	})
	cfg := b.requestConfig()
	cfg.Publisher = publisher
	cfg.Relay.Topics = "*"
	cfg.PollInterval = time.Hour
	cfg.Relay.PollInterval = time.Hour
	cfg.PollOnly = true
	b.start(cfg)
	e := b.next(publisher)
	if e.Topic == notifyq.TopicFailed {
		e = b.next(publisher)
	}
	require.Equal(t, []string{notifyq.TopicRequestFinished, id.String(), "order-17", "refused"}, []string{e.Topic, e.Key, e.IdempotencyKey, e.Reason})
	var body struct{ Timestamp time.Time }
	require.NoError(t, json.Unmarshal(e.Body, &body))
	require.False(t, body.Timestamp.Before(b.job(id).UpdatedAt.Truncate(time.Millisecond)))
	require.JSONEq(t, fmt.Sprintf(`{"eventId":%q,"type":"request.finished","jobId":%q,"outcome":"failed","decidedBy":%[2]q,"sequence":1,"timestamp":%q,
		"tenant":"acme","channel":"EMAIL","idempotencyKey":"order-17","group":"may","reason":"refused"}`,
		e.ID, id, body.Timestamp.Format("2006-01-02T15:04:05.000Z")), string(e.Body))
}

func TestRequestIsUnknownOnlyIfACallMayHaveCarriedIt(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.startRequestEvents()
	replaced, started := b.scheduleWithFallback()
	primary, unused := b.scheduleWithFallback()
	item := b.schedule(func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
	for _, id := range []uuid.UUID{replaced, unused, item} { // as after a worker's crash
		b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, effect, worker)
			values ($1, 0, 1, now(), now(), 'lease_expired', 'unknown', 'w')`, id)
		b.exec(`update @notification_queue set attempt_count = 1, first_attempt_at = now() where id = $1`, id)
	}
	b.exec(`select from @decide_fallbacks($1, 'starting')`, []uuid.UUID{started})
	b.exec(`select from @cancel_jobs($1, 'replaced')`, []uuid.UUID{started, primary, unused, item})
	require.Equal(t, 3, b.publishRequests(10))
	b.requireOutcomes(replaced, "unknown/fallback_started")
	b.requireOutcomes(primary, "cancelled/replaced")
	b.requireOutcomes(item, "cancelled/replaced")
}
