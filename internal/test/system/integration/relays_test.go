package integration

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// post is a mock publisher that records its calls and returns the result of respond.
type post struct {
	begin   func(ctx context.Context, e notifyq.Event) error // if nil, Start succeeds
	respond func(ctx context.Context, e notifyq.Event) error // what Wait returns

	started chan notifyq.Event
	mu      sync.Mutex
	calls   []notifyq.Event
}

func newPost(respond func(ctx context.Context, e notifyq.Event) error) *post {
	return &post{respond: respond, started: make(chan notifyq.Event, 100_000)}
}

// acknowledging returns a publisher that always succeeds.
func acknowledging() *post {
	return newPost(func(context.Context, notifyq.Event) error { return nil })
}

// heldBack blocks each acknowledgement until it receives a result from the channel.
func heldBack() (*post, chan error) {
	results := make(chan error)
	return newPost(func(ctx context.Context, _ notifyq.Event) error {
		select {
		case err := <-results:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}), results
}

func (p *post) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	e.Body = append([]byte(nil), e.Body...)
	p.mu.Lock()
	p.calls = append(p.calls, e)
	p.mu.Unlock()
	p.started <- e
	if p.begin != nil {
		if err := p.begin(ctx, e); err != nil {
			return nil, err
		}
	}
	return waiting(func(ctx context.Context) error { return p.respond(ctx, e) }), nil
}

type waiting func(ctx context.Context) error

func (w waiting) Wait(ctx context.Context) error { return w(ctx) }

// sent lists the calls for an event.
func (p *post) sent(id uuid.UUID) []notifyq.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	var found []notifyq.Event
	for _, e := range p.calls {
		if e.ID == id {
			found = append(found, e)
		}
	}
	return found
}

func (p *post) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.calls)
}

// next waits for a send.
func (b *bundle) next(p *post) notifyq.Event {
	b.t.Helper()
	select {
	case e := <-p.started:
		return e
	case <-time.After(patience):
		require.FailNow(b.t, "nothing is sent")
		return notifyq.Event{}
	}
}

// hub is a test publisher with endpoints.
type hub struct {
	*post
	endpoint func(e notifyq.Event) notifyq.Endpoint
}

func (h hub) Endpoint(e notifyq.Event) notifyq.Endpoint { return h.endpoint(e) }

// at is a hub with one endpoint.
func at(p *post, ep notifyq.Endpoint) hub {
	return hub{p, func(notifyq.Event) notifyq.Endpoint { return ep }}
}

// relayConfig configures a relay whose lease does not expire during a test, even with a short Timeout.
func (b *bundle) relayConfig(p notifyq.Publisher) notifyq.RelayConfig {
	cfg := notifyq.RelayConfig{
		Publisher: p, Schema: b.Schema, Client: b.client, Logger: b.logs.logger(),
		Concurrency: 10, PollInterval: 50 * time.Millisecond, Timeout: patience, Lease: 2 * patience,
		ShutdownTimeout: patience, SampleInterval: 500 * time.Millisecond,
		Retry: notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: 2 * time.Millisecond},
	}
	if p != nil { // a forward.Receiver sets both
		cfg.Topics = "*"
	}
	testmode.Set(&cfg, testmode.Options{EndpointSync: 500 * time.Millisecond})
	return cfg
}

// relay runs a relay until the test ends, and fails the test if it does not drain cleanly.
func (b *bundle) relay(p notifyq.Publisher, edit ...func(*notifyq.RelayConfig)) *runningRelay {
	b.t.Helper()
	cfg := b.relayConfig(p)
	for _, e := range edit {
		e(&cfg)
	}
	b.requireLongLease(cfg.Lease)
	r, err := notifyq.NewRelay(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(b.t, err)
	return &runningRelay{runningWorker: b.startRun(r.Run), relay: r}
}

type runningRelay struct {
	*runningWorker
	relay *notifyq.Relay
}

// publish commits n application events and returns their IDs in order.
func (b *bundle) publish(n int, edit ...func(*notifyq.Event)) []uuid.UUID {
	b.t.Helper()
	ids := make([]uuid.UUID, n)
	err := pgx.BeginFunc(b.t.Context(), b.Pool, func(tx pgx.Tx) error {
		for i := range ids {
			e := notifyq.Event{Topic: "order.paid", Key: "k", Body: fmt.Appendf(nil, "body-%d", b.keys.Add(1))}
			for _, change := range edit {
				change(&e)
			}
			var err error
			if ids[i], err = b.client.PublishTx(b.t.Context(), tx, e); err != nil {
				return err
			}
		}
		return nil
	})
	require.NoError(b.t, err)
	return ids
}

func withTopic(topic string) func(*notifyq.Event) {
	return func(e *notifyq.Event) { e.Topic = topic }
}

// eventRow is an event as it is stored.
type eventRow struct {
	Published, Parked, Claimed bool
	Failures                   int
	LastError, Reason          string
	Wait                       time.Duration // until it is due
}

func (b *bundle) event(id uuid.UUID) eventRow {
	b.t.Helper()
	rows, err := b.Pool.Query(b.t.Context(), b.sql(`
		select published_at is not null, parked_at is not null, claim_token is not null, failure_count, coalesce(last_error, ''),
		       coalesce(parked_reason, ''), (extract(epoch from next_attempt_at - statement_timestamp()) * 1e9)::bigint
		  from @outbox_events where id = $1`), id)
	require.NoError(b.t, err)
	e, err := pgx.CollectExactlyOneRow(rows, func(row pgx.CollectableRow) (e eventRow, err error) {
		err = row.Scan(&e.Published, &e.Parked, &e.Claimed, &e.Failures, &e.LastError, &e.Reason, &e.Wait)
		return e, err
	})
	require.NoError(b.t, err)
	return e
}

// awaitEvent waits until an event meets a condition.
func (b *bundle) awaitEvent(id uuid.UUID, ok func(eventRow) bool) eventRow {
	b.t.Helper()
	var e eventRow
	require.Eventually(b.t, func() bool { e = b.event(id); return ok(e) }, patience, poll, "event %s", id)
	return e
}

func (b *bundle) awaitPublished(ids ...uuid.UUID) {
	b.t.Helper()
	var left []string
	require.Eventually(b.t, func() bool {
		rows, err := b.Pool.Query(b.t.Context(), b.sql(`select id::text from @outbox_events where id = any($1) and published_at is null`), ids)
		if err != nil {
			return false
		}
		left, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err == nil && len(left) == 0
	}, patience, poll, "not published: %s", strings.Join(left, ", "))
}

// expireEventLeases expires the events' leases.
func (b *bundle) expireEventLeases(ids ...uuid.UUID) {
	b.t.Helper()
	n := b.exec(`update @outbox_events set next_attempt_at = now() - interval '1 second' where id = any($1) and claim_token is not null`, ids)
	require.EqualValues(b.t, len(ids), n, "every one of them must be claimed")
}

// event is one row of the outbox as the specification describes it.
type event struct {
	ID     uuid.UUID
	Job    uuid.UUID
	Status int16
	Round  int32
}

func (b *bundle) events() []event {
	b.t.Helper()
	rows, err := b.Pool.Query(b.t.Context(), b.sql(`
		select id, job_id, status, redrive_count from @outbox_events order by job_id, redrive_count`))
	require.NoError(b.t, err)
	events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	require.NoError(b.t, err)
	return events
}
