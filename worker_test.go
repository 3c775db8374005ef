package notifyq_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/resend"
	"github.com/notifyq/notifyq/providers/smtp"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// patience is the timeout of every wait, and poll is the polling interval.
const (
	patience = 2 * time.Minute
	poll     = 5 * time.Millisecond
)

var errNo = errors.New("no")

// bundle is a schema, a client on it, and the log of its workers, for the few tests that need a hook of export_test.go. The
// others have a larger one in internal/test/system/integration.
type bundle struct {
	*dbtest.DB
	t      *testing.T
	client *notifyq.Client
	keys   int

	mu  sync.Mutex
	log bytes.Buffer // JSON lines
}

func newBundle(t *testing.T) *bundle {
	t.Helper()
	b := &bundle{DB: dbtest.New(t), t: t}
	var err error
	b.client, err = notifyq.NewClient(b.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: b.Schema, Logger: b.logger()}))
	require.NoError(t, err)
	return b
}

func (b *bundle) logger() *slog.Logger {
	return slog.New(slog.NewJSONHandler(b, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// Write captures log output.
func (b *bundle) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.log.Write(line)
}

// logged returns an event's log entries in order, or all entries if it is empty.
func (b *bundle) logged(event string) (found []map[string]any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for line := range bytes.Lines(b.log.Bytes()) {
		var entry map[string]any
		require.NoError(b.t, json.Unmarshal(line, &entry))
		if event == "" || entry["msg"] == event {
			found = append(found, entry)
		}
	}
	return found
}

func (b *bundle) awaitLogged(event string, n int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return len(b.logged(event)) >= n }, patience, poll, event)
}

// config returns a worker configuration whose lease outlasts any test.
func (b *bundle) config(p notifyq.Provider) notifyq.WorkerConfig {
	cfg := notifyq.WorkerConfig{
		Schema: b.Schema, Client: b.client, Logger: b.logger(),
		Providers:    map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: p, Timeout: 30 * time.Second}},
		PollInterval: 20 * time.Millisecond, Lease: time.Minute, ShutdownTimeout: patience,
		Retry: notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: 2 * time.Millisecond},
	}
	testmode.Set(&cfg, testmode.Options{KeepPrefetched: true}) // these tests block their providers
	return cfg
}

func (b *bundle) start(cfg notifyq.WorkerConfig) {
	b.t.Helper()
	worker, err := notifyq.NewWorker(b.Pool, cfg)
	require.NoError(b.t, err)
	b.run(worker.Run)
}

// run runs a worker or a relay until the test ends, and requires a clean drain.
func (b *bundle) run(run func(ctx context.Context) error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	b.t.Cleanup(func() {
		cancel()
		require.NoError(b.t, <-ended)
	})
}

// schedule stores n notifications, due now.
func (b *bundle) schedule(n int, edit ...func(*notifyq.Notification)) (ids []uuid.UUID) {
	b.t.Helper()
	for range n {
		b.keys++
		x := notifyq.Notification{
			IdempotencyKey: fmt.Sprint(b.keys), Recipient: "u@example.test", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
		}
		for _, e := range edit {
			e(&x)
		}
		scheduled, err := b.client.Schedule(b.t.Context(), x)
		require.NoError(b.t, err)
		ids = append(ids, scheduled.ID)
	}
	return ids
}

func once(x *notifyq.Notification) { x.MaxAttempts = 1 }

func sms(x *notifyq.Notification) { x.Channel = notifyq.ChannelSMS }

// await waits until a job is in the given state, and returns it.
func (b *bundle) await(id uuid.UUID, status notifyq.Status) (job notifyq.Job) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		var err error
		job, err = b.client.Get(b.t.Context(), id)
		return err == nil && job.Status == status
	}, patience, poll, "%s", status)
	return job
}

// one queries a single value. '@' expands to the schema prefix.
func one[T any](b *bundle, text string, args ...any) T {
	b.t.Helper()
	rows, err := b.Pool.Query(b.t.Context(), strings.ReplaceAll(text, "@", b.Schema+"."), args...)
	require.NoError(b.t, err)
	value, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[T])
	require.NoError(b.t, err)
	return value
}

// courier is a provider and publisher that reports each call and blocks until the test supplies its result.
type courier struct {
	calls   chan uuid.UUID
	results chan error
}

func newCourier() courier { return courier{make(chan uuid.UUID, 1000), make(chan error)} }

// Deliver implements Provider.
func (c courier) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	c.calls <- d.Key
	return notifyq.Receipt{}, c.Wait(ctx)
}

// Start implements Publisher.
func (c courier) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	c.calls <- e.ID
	return c, nil
}

// Wait implements Pending.
func (c courier) Wait(ctx context.Context) error {
	select {
	case err := <-c.results:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// next waits for the next call and returns the key or the id that it was for.
func (c courier) next(t *testing.T) uuid.UUID {
	t.Helper()
	select {
	case id := <-c.calls:
		return id
	case <-time.After(patience):
		require.FailNow(t, "there is no call")
		return uuid.Nil
	}
}

// respond completes n calls with err.
func (c courier) respond(t *testing.T, n int, err error) {
	t.Helper()
	for range n {
		select {
		case c.results <- err:
		case <-time.After(patience):
			require.FailNow(t, "no call is waiting for a result")
		}
	}
}

// A wall clock jump past a job's expiry does not expire it. Here the jump happens while the job waits in memory.
func TestClockJumpDoesNotExpireJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	c := newCourier()
	cfg := b.config(c)
	cfg.Concurrency, cfg.BatchSize = 1, 2
	first := b.schedule(1, func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh })[0]
	second := b.schedule(1, func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(30 * time.Minute) })[0]
	b.start(cfg.WithClock(clock))
	require.Equal(t, first, c.next(t))
	b.await(second, notifyq.StatusProcessing)
	clock.Step(time.Hour)
	c.respond(t, 2, nil)
	b.await(first, notifyq.StatusSent)
	require.Equal(t, 1, b.await(second, notifyq.StatusSent).AttemptCount)
}

// Time spent waiting for the claim lock must not be charged to the job, whose remaining time is read at the claim.
func TestClaimLockWaitDoesNotExpireJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	other, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = other.Rollback(context.Background()) }()
	_, err = other.Exec(t.Context(), `select pg_advisory_xact_lock($1)`, claimTurn(b.Schema, "EMAIL"))
	require.NoError(t, err)
	id := b.schedule(1, func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(30 * time.Minute) })[0]
	b.start(b.config(&notifyqtest.Provider{}).WithClock(clock))
	require.Eventually(t, func() bool {
		return one[bool](b, `select exists (select from pg_locks where locktype = 'advisory' and not granted
			and (classid::bigint << 32 | objid::bigint) = $1)`, claimTurn(b.Schema, "EMAIL"))
	}, patience, poll)
	clock.Step(time.Hour) // simulates a long wait for the lock
	require.NoError(t, other.Rollback(t.Context()))
	require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
}

// A jump may have been a suspend, so running deliveries have their leases checked, and then continue.
func TestClockJumpDoesNotAbandonDeliveries(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	c := newCourier()
	late := make(chan error)
	ignoresContext := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{}, <-late })
	cfg := b.config(c)
	cfg.Lease = 32 * time.Second // checked every 4 s
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: 30 * time.Second}
	cfg.Providers["SMS"] = notifyq.ProviderConfig{Provider: ignoresContext, Timeout: 50 * time.Millisecond}
	ids := b.schedule(3)
	b.start(cfg.WithClock(clock))
	for range ids {
		c.next(t)
	}
	leases := func() time.Time {
		return one[time.Time](b, `select min(leased_until) from @notification_queue where channel = 'EMAIL'`)
	}
	before := leases()
	clock.Step(time.Hour)
	other := b.schedule(1, sms, once)[0]
	b.awaitLogged("provider.stuck", 1) // the watchdog has run
	late <- nil
	require.Eventually(t, func() bool { return leases().After(before) }, patience, poll)
	c.respond(t, len(ids), nil)
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
	}
	require.Empty(t, c.calls, "each was delivered once")
	stuck := b.logged("provider.stuck")
	require.Len(t, stuck, 1)
	require.Equal(t, other.String(), stuck[0]["jobId"])
}

// Long deliveries are cancelled only if they lose their lease.
func TestClockJumpDoesNotCancelLongDeliveries(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	c := newCourier()
	cfg := b.config(c)
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: 10 * time.Minute}
	id := b.schedule(1)[0]
	b.start(cfg.WithClock(clock))
	c.next(t)
	lease := func() time.Time { return one[time.Time](b, `select leased_until from @notification_queue`) }
	before := lease()
	clock.Step(time.Hour)
	require.Eventually(t, func() bool { return lease().After(before) }, patience, poll, "it is asked about at once")
	<-time.After(1100 * time.Millisecond) // the database's time to respond, plus the watchdog
	c.respond(t, 1, nil)
	require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
	require.Empty(t, b.logged("job.cut_off"))
}

// A suspend longer than the lease looks like a clock jump, but another worker has claimed the job.
func TestLongDeliveryIsCancelledIfLeaseWasLostDuringSuspend(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	ended := make(chan error, 1)
	first := newCourier()
	provider := notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		_, err := first.Deliver(ctx, d)
		ended <- context.Cause(ctx)
		return notifyq.Receipt{}, err
	})
	cfg := b.config(provider)
	cfg.RecoveryInterval = time.Hour
	cfg.Concurrency = 1
	cfg.BatchSize = 1
	cfg.Lease = 50 * time.Minute // no regular renewal falls within the test
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: provider, Timeout: time.Hour}
	id := b.schedule(1)[0]
	b.start(cfg.WithClock(clock))
	first.next(t)

	_, err := b.Pool.Exec(t.Context(), `update `+b.Schema+`.notification_queue set leased_until = now() - interval '1 second'`)
	require.NoError(t, err)
	second := newCourier()
	other := b.config(second)
	other.RecoveryInterval = 100 * time.Millisecond
	b.start(other)
	second.next(t)
	clock.Step(time.Hour)
	select {
	case cause := <-ended:
		require.ErrorIs(t, cause, notifyq.ErrLeaseLost)
	case <-time.After(patience):
		require.FailNow(t, "the delivery continues although another worker has the job")
	}
	second.respond(t, 1, nil)
	require.Equal(t, 2, b.await(id, notifyq.StatusSent).AttemptCount)
}

// publish commits n application events.
func (b *bundle) publish(n int) {
	b.t.Helper()
	err := pgx.BeginFunc(b.t.Context(), b.Pool, func(tx pgx.Tx) (err error) {
		for range n {
			_, failed := b.client.PublishTx(b.t.Context(), tx, notifyq.Event{Topic: "order.paid", Body: []byte("{}")})
			err = errors.Join(err, failed)
		}
		return err
	})
	require.NoError(b.t, err)
}

// relay runs a relay on the bundle's schema.
func (b *bundle) relay(cfg notifyq.RelayConfig) {
	b.t.Helper()
	cfg.Schema = b.Schema
	cfg.Client = b.client
	cfg.Logger = b.logger()
	cfg.PollInterval = 20 * time.Millisecond
	cfg.ShutdownTimeout = patience
	cfg.SampleInterval = 100 * time.Millisecond
	cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: 2 * time.Millisecond}
	testmode.Set(&cfg, testmode.Options{EndpointSync: time.Second})
	relay, err := notifyq.NewRelay(b.Pool, cfg)
	require.NoError(b.t, err)
	b.run(relay.Run)
}

func TestClockJumpDoesNotAbandonEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	p := newCourier()
	const events = 3
	b.publish(events)
	b.relay(notifyq.RelayConfig{Publisher: p, Topics: "*", Timeout: 30 * time.Second, Lease: 32 * time.Second}.WithClock(clock))
	for range events {
		p.next(t)
	}
	leases := func() time.Time { return one[time.Time](b, `select min(next_attempt_at) from @outbox_events`) }
	before := leases()
	clock.Step(time.Hour)
	require.Eventually(t, func() bool { return leases().After(before) }, patience, poll)
	p.respond(t, events, nil)
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*) from @outbox_events where published_at is not null`) == events
	}, patience, poll)
	require.Empty(t, p.calls, "each was sent once")
}

const day = 24 * time.Hour

// shop always fails, and is disabled after five days.
type shop struct{ courier }

func (shop) Endpoint(notifyq.Event) notifyq.Endpoint {
	return notifyq.Endpoint{Name: "shop", DisableAfter: 5 * day}
}

// Start implements Publisher.
func (s shop) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	s.calls <- e.ID
	return s, nil
}

// Wait implements Pending.
func (shop) Wait(context.Context) error { return notifyq.Rejected(errNo) }

// A jump after one failure must not count as time spent failing.
func TestClockJumpDoesNotDisableEndpoints(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	clock := &timing.Clock{}
	p := shop{newCourier()}
	b.publish(1)
	b.relay(notifyq.RelayConfig{Publisher: p, Topics: "*"}.WithClock(clock))
	p.next(t)
	p.next(t) // the first failure is recorded
	clock.Step(6 * day)
	b.awaitLogged("endpoint.failing", 1)
	list, err := b.client.Endpoints(t.Context())
	require.NoError(t, err)
	require.Len(t, list, 1)
	require.Zero(t, list[0].DisabledAt)
	require.WithinDuration(t, time.Now(), list[0].FailingSince, time.Minute)
}

// claimTurn is the advisory lock under which a channel's jobs are claimed.
func claimTurn(schema, channel string) int64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte("notifyq claim\x00" + schema + "\x00" + channel))
	return int64(h.Sum64())
}

// untilFixed returns a misconfiguration error until it is fixed, and counts its calls.
type untilFixed struct {
	fixed atomic.Bool
	calls atomic.Int64
}

// Deliver implements Provider.
func (u *untilFixed) Deliver(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	u.calls.Add(1)
	if u.fixed.Load() {
		return notifyq.Receipt{}, nil
	}
	return notifyq.Receipt{}, notifyq.Misconfigured(errNo)
}

func TestMisconfiguredProviderPauseGrows(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p := &untilFixed{}
	const first = 40 * time.Millisecond
	cfg := b.config(p).WithFirstPause(first)
	cfg.Concurrency = 4
	ids := b.schedule(10, once)
	began := time.Now()
	b.start(cfg)
	const pauses = 4
	b.awaitLogged("provider.misconfigured", pauses)
	calls, took := p.calls.Load(), time.Since(began)
	p.fixed.Store(true)
	for _, id := range ids { // it resumes automatically
		require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount, "misconfiguration uses no attempts")
	}
	// A slow probe can outlast a pause, so the log may skip one. A doubled pause is the first plus all that have passed.
	var opened time.Time
	for i, e := range b.logged("provider.misconfigured")[:pauses] {
		at, err := time.Parse(time.RFC3339Nano, e["time"].(string))
		require.NoError(t, err)
		opened = cmp.Or(opened, at)
		pause := time.Duration(e["pauseMs"].(float64)) * time.Millisecond
		require.GreaterOrEqual(t, pause, first<<i/2-time.Millisecond, "pause %d", i)
		require.LessOrEqual(t, pause, first+at.Sub(opened)*3/2, "pause %d", i)
	}
	// The third failure opens the circuit, so two slots may be used twice. Probes follow at most once per engine tick.
	require.LessOrEqual(t, calls, int64(cfg.Concurrency+2)+int64(took/(150*time.Millisecond)), "one job at a time probes it")
	require.Zero(t, one[int](b, `select count(*) from @notification_attempts`))
}

// Provider error text is never logged, so the job is the only place where an operator can see what to fix.
func TestJobRecordsMisconfigurationError(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := newCourier()
	cfg := b.config(c).WithFirstPause(time.Hour)
	cfg.Concurrency = 1
	ids := b.schedule(3, once)
	_, err := b.Pool.Exec(t.Context(), `update `+b.Schema+`.notification_queue set last_error = 'as before' where id <> $1`, ids[0])
	require.NoError(t, err)
	b.start(cfg)
	require.Equal(t, ids[0], c.next(t))
	const why = "401: the key was revoked"
	c.respond(t, 1, notifyq.Misconfigured(errors.New(why+"\x00"+strings.Repeat("!", 5000))))
	job := b.await(ids[0], notifyq.StatusPending)
	require.True(t, strings.HasPrefix(job.LastError, why), job.LastError)
	require.Len(t, job.LastError, 2048)
	require.NotContains(t, job.LastError, "\x00")
	require.Zero(t, job.AttemptCount, "it is refunded as before")
	require.Zero(t, one[int](b, `select count(*) from @notification_attempts`))
	for _, id := range ids[1:] {
		job := b.await(id, notifyq.StatusPending)
		require.Equal(t, "as before", job.LastError, "what may name a recipient is not put on another's job")
		require.Zero(t, job.AttemptCount)
	}
	require.NotContains(t, fmt.Sprint(b.logged("")), "revoked")
}

func TestMisconfiguredProviderLeavesJobsToOtherWorkers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(&untilFixed{}).WithFirstPause(time.Hour)
	cfg.Concurrency = 1
	ids := b.schedule(10)
	b.start(cfg)
	b.awaitLogged("provider.misconfigured", 1)
	healthy := &notifyqtest.Provider{}
	b.start(b.config(healthy))
	delivered := make([]uuid.UUID, 0, len(ids))
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
	}
	for _, d := range healthy.Deliveries() {
		delivered = append(delivered, d.Key)
	}
	require.ElementsMatch(t, ids, delivered)
}

func TestMisconfiguredChannelDoesNotPauseAnother(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(&notifyqtest.Provider{}).WithFirstPause(time.Hour)
	cfg.Providers["SMS"] = notifyq.ProviderConfig{Provider: &untilFixed{}}
	text := b.schedule(1, sms)[0]
	b.start(cfg)
	b.awaitLogged("provider.misconfigured", 1)
	for _, id := range b.schedule(20) {
		b.await(id, notifyq.StatusSent)
	}
	require.Zero(t, b.await(text, notifyq.StatusPending).AttemptCount)
}

// Any other result of a probe, even an ordinary failure, closes the circuit of a misconfigured provider.
func TestChannelRecoversAfterSuccessfulProbe(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{"accepted": nil, "failed": errNo} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			c := newCourier()
			cfg := b.config(c).WithFirstPause(20 * time.Millisecond)
			cfg.Concurrency = 2
			cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: time.Hour} // no timeout frees a slot
			ids := b.schedule(1)
			b.start(cfg)
			require.Equal(t, ids[0], c.next(t))
			c.respond(t, 1, notifyq.Misconfigured(errNo))
			b.awaitLogged("provider.misconfigured", 1)
			ids = append(ids, b.schedule(10)...)
			c.next(t)
			c.respond(t, 1, result)
			if result == nil { // concurrency ramps up by one with each success
				c.next(t)
				c.respond(t, 1, nil)
			}
			for range cfg.Concurrency {
				c.next(t)
			}
			close(c.results)
			for _, id := range ids {
				b.await(id, notifyq.StatusSent)
			}
			require.Len(t, b.logged("provider.misconfigured"), 1)
		})
	}
}

type declaring struct {
	notifyq.Provider
	timeout time.Duration
}

func (p declaring) DefaultTimeout() time.Duration { return p.timeout }

func TestProvidersDeclareTheirDefaultTimeout(t *testing.T) {
	t.Parallel()
	type config = notifyq.ProviderConfig
	check := func(p config, want ...time.Duration) {
		t.Helper()
		got, err := notifyq.TimeoutsOf(notifyq.WorkerConfig{Lease: time.Second, Providers: map[notifyq.Channel]config{"A": p}}, "A")
		require.NoError(t, err)
		require.Equal(t, want, got, "%T", p.Provider)
	}
	plain, mail := newCourier(), new(smtp.Provider)
	for want, providers := range map[time.Duration][]notifyq.Provider{
		time.Minute:      {plain, declaring{plain, 0}, declaring{plain, -1}},
		10 * time.Minute: {mail},
		time.Millisecond: {declaring{plain, 1}},
		time.Hour:        {declaring{plain, 48 * time.Hour}},
	} {
		for _, p := range providers {
			check(config{Provider: p}, want)
			check(config{Provider: p, Timeout: time.Second}, time.Second)
		}
	}
	route := &notifyq.Route{Failover: []config{
		{Name: "a", Provider: mail}, {Name: "b", Provider: plain}, {Name: "c", Provider: mail, Timeout: time.Second},
	}}
	check(config{Route: route}, 10*time.Minute, time.Minute, time.Second)
	check(config{Route: route, Timeout: time.Hour}, time.Hour, time.Hour, time.Second)
}

// slowSMTP has the SMTP provider's declarations, and a server that the test controls.
type slowSMTP struct {
	*smtp.Provider
	deliver notifyq.ProviderFunc
}

func (p slowSMTP) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.deliver(ctx, d)
}

func TestSMTPWaitsForASlowConfirmationByDefault(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := newCourier()
	began := time.Now()
	deadlines := make(chan time.Time, 5)
	provider := slowSMTP{deliver: func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return c.Deliver(ctx, d)
	}}
	cfg := b.config(provider)
	cfg.Providers["EMAIL"], cfg.Lease = notifyq.ProviderConfig{Provider: provider}, 16*time.Second
	id := b.schedule(1)[0]
	b.start(cfg)
	c.next(t)
	require.GreaterOrEqual(t, (<-deadlines).Sub(began), 10*time.Minute)
	lease := func() time.Time { return one[time.Time](b, `select leased_until from @notification_queue`) }
	before := lease()
	require.Eventually(t, func() bool { return lease().After(before) }, patience, poll, "the lease is renewed during the call")
	c.respond(t, 1, nil)
	require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
}

func TestNewWorkerWarnsOfAllowedRecipientsThatMatchNobody(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	provider := notifyq.ProviderConfig{Provider: &notifyqtest.Provider{}}
	_, err := notifyq.NewWorker(new(pgxpool.Pool), notifyq.WorkerConfig{
		Providers:                  map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: provider, "CHAT": provider},
		Logger:                     slog.New(slog.NewTextHandler(&log, nil)),
		AllowedRecipients:          []string{"+49", "US"},
		AllowedRecipientsByChannel: map[notifyq.Channel][]string{notifyq.ChannelSMS: {"12025550101"}, "CHAT": {"1", "US"}},
	})
	require.NoError(t, err)
	require.Contains(t, log.String(), "WorkerConfig.AllowedRecipients: entry 2 matches no phone number")
	require.Contains(t, log.String(), "WorkerConfig.AllowedRecipientsByChannel[SMS]: entry 1 matches no phone number")
	require.Equal(t, 2, strings.Count(log.String(), "operation.warning"))
	require.NotContains(t, log.String(), "2025550101")
}

func TestAtMostOnceJobIsNotRetriedAfterAGatewayMayHaveAcceptedIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status       int
		policy       notifyq.AmbiguousPolicy
		deduplicates bool
		parked       bool
	}{
		"502":           {502, notifyq.AmbiguousPark, false, true},
		"500":           {500, notifyq.AmbiguousPark, false, true},
		"504":           {504, notifyq.AmbiguousPark, false, true},
		"503":           {503, notifyq.AmbiguousPark, false, false},
		"deduplicated":  {500, notifyq.AmbiguousPark, true, false},
		"at least once": {500, notifyq.AmbiguousRetry, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var calls atomic.Int32
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if calls.Add(1) == 1 {
					w.WriteHeader(c.status)
				}
			}))
			t.Cleanup(gateway.Close)
			p, err := httpprovider.New(httpprovider.Config{URL: gateway.URL})
			require.NoError(t, err)
			b := newBundle(t)
			cfg := b.config(p)
			cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: p, Deduplicates: c.deduplicates}
			b.start(cfg)
			id := b.schedule(1, func(n *notifyq.Notification) { n.OnAmbiguous = c.policy })[0]

			wantStatus, wantCalls := notifyq.StatusSent, 2
			if c.parked {
				wantStatus, wantCalls = notifyq.StatusDeadLettered, 1
			}
			require.Equal(t, wantStatus, b.awaitEnd(id).Status)
			require.EqualValues(t, wantCalls, calls.Load())
		})
	}
}

func TestBatchesKeepTheBoundOnDuplicates(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]notifyq.Status{0: notifyq.StatusSent, 100: notifyq.StatusDeadLettered} {
		var calls atomic.Int32
		vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if calls.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			_, _ = w.Write([]byte(`{"id":"1"}`))
		}))
		t.Cleanup(vendor.Close)
		p, err := resend.New(resend.Config{Key: "re_key", From: "shop@example.test", URL: vendor.URL, BatchSize: size})
		require.NoError(t, err)
		b := newBundle(t)
		cfg := b.config(p)
		cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: p, Deduplicates: true}
		cfg.MaxUnansweredCalls = 1
		b.start(cfg)
		id := b.schedule(1, func(n *notifyq.Notification) { n.Payload = []byte(`{"subject":"s","text":"t"}`) })[0]
		require.Equal(t, want, b.awaitEnd(id).Status)
	}
}

// awaitEnd waits until a job is sent or dead-lettered.
func (b *bundle) awaitEnd(id uuid.UUID) (job notifyq.Job) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		job, _ = b.client.Get(b.t.Context(), id)
		return job.Status == notifyq.StatusSent || job.Status == notifyq.StatusDeadLettered
	}, patience, poll)
	return job
}

var acceptsAll = notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, nil
})

func TestUsersTextWithThePlaceholderDoesNotHoldAnAlert(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		url      string
		priority notifyq.Priority
	}{
		"application without links": {},
		"HIGH":                      {"https://shop.example/unsubscribe", notifyq.PriorityHigh},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			cfg := b.config(acceptsAll)
			cfg.UnsubscribeURL = c.url
			b.start(cfg)
			id := b.schedule(1, func(n *notifyq.Notification) {
				n.Category = "security"
				n.Priority = c.priority
				n.Payload = []byte(`{"text":"New device: {{unsubscribe_url}}"}`)
			})[0]
			require.Equal(t, store.WarningNoLink, b.await(id, notifyq.StatusSent).Warning)
		})
	}
}

func TestCampaignThatPassesATenantlessSuppressionIsLoggedOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	entry := notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: "u@example.test"}
	_, err := b.client.Suppressions().Add(t.Context(), entry, notifyq.Operation{})
	require.NoError(t, err)
	ids := b.schedule(5, func(n *notifyq.Notification) { n.Tenant = "shop" })
	b.start(b.config(acceptsAll))
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
	}
	require.Len(t, b.logged("suppression.not_applied"), 1)
}

// countingMap panics if it is nil.
type countingMap map[string]int

func (m countingMap) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	m[d.Tenant]++
	return notifyq.Receipt{}, nil
}

// stateless works as a nil pointer.
type stateless struct{}

func (*stateless) Deliver(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, nil
}

func TestATypedNilAccountIsAFailedLookup(t *testing.T) {
	t.Parallel()
	for name, broken := range map[string]notifyq.Provider{
		"built in": (*smtp.Provider)(nil),
		"function": notifyq.ProviderFunc(nil),
		"pointer":  (*untilFixed)(nil),
		"map":      countingMap(nil),
		"wrapped":  wrapperAroundNil{},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)

			var fixed atomic.Bool
			accounts := map[string]notifyq.Provider{"acme": broken, "bolt": (*stateless)(nil)}
			cfg := b.config(nil)
			cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Route: &notifyq.Route{
				Failover: []notifyq.ProviderConfig{{Name: "shared", Provider: (*stateless)(nil)}},
				LookUp: func(_ context.Context, tenant string) (own notifyq.Provider, err error) {
					if !fixed.Load() {
						own = accounts[tenant]
					}
					return own, nil
				},
			}}
			b.start(cfg)

			held := b.schedule(1, once, func(n *notifyq.Notification) { n.Tenant = "acme" })[0]
			b.awaitLogged("worker.lookup_failed", 1)
			require.Equal(t, "nil_provider", b.logged("worker.lookup_failed")[0]["cause"])

			working := b.schedule(1, func(n *notifyq.Notification) { n.Tenant = "bolt" })[0]
			require.Equal(t, store.TenantAccount, b.await(working, notifyq.StatusSent).Provider)

			fixed.Store(true)
			require.Equal(t, "shared", b.await(held, notifyq.StatusSent).Provider)
		})
	}
}

func TestATypedNilInARouteIsRefused(t *testing.T) {
	t.Parallel()
	for _, broken := range []notifyq.Provider{(*smtp.Provider)(nil), (*resend.Provider)(nil), notifyq.ProviderFunc(nil), (*declaring)(nil)} {
		route := &notifyq.Route{
			Failover:  []notifyq.ProviderConfig{{Name: "shared", Provider: &stateless{}}},
			Accounts:  []notifyq.ProviderConfig{{Name: "acme", Provider: broken}},
			ForTenant: func(tenant string) string { return tenant },
		}
		cfg := notifyq.WorkerConfig{Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Route: route}}}

		_, err := notifyq.TimeoutsOf(cfg, notifyq.ChannelEmail)
		require.ErrorContains(t, err, "Accounts[0].Provider")
	}
}

// wrapperAroundNil stands for tracing.Provider(nil). Importing that here would add OpenTelemetry to every application's go.sum.
type wrapperAroundNil struct{ notifyq.Provider }

func (w wrapperAroundNil) WrappedProvider() notifyq.Provider { return w.Provider }
