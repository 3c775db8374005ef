package notifyq_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// patience is the timeout of every wait, and poll is the polling interval.
const (
	patience = 2 * time.Minute
	poll     = 5 * time.Millisecond
)

var errNo = errors.New("no")

// bundle is a schema, a client on it, and the log of its workers, for the few tests that need a hook of export_test.go. The
// others have a larger one in internal/test/integration.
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
	b.client, err = notifyq.NewClient(b.Pool, notifyq.ClientConfig{Schema: b.Schema, Logger: b.logger()})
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
		Providers:    map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: p}},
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
