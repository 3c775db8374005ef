package notifyqtest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

// world is a schema with a client, a worker configuration and simulated time.
type world struct {
	*dbtest.DB
	t        *testing.T
	client   *notifyq.Client
	cfg      notifyq.WorkerConfig
	provider notifyqtest.Provider
}

type change = func(*notifyq.Notification)

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{DB: dbtest.New(t), t: t}
	w.cfg = notifyq.WorkerConfig{Schema: w.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{
		notifyq.ChannelEmail: {Provider: &w.provider}, notifyq.ChannelSMS: {Provider: &w.provider},
	}}
	var err error
	w.client, err = notifyq.NewClient(w.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: w.Schema}))
	require.NoError(t, err)
	t.Cleanup(func() { w.exec(`drop table if exists @notifyqtest_advances`) }) // so that the schema can be reused
	return w
}

func note(key string, changes ...change) notifyq.Notification {
	n := notifyq.Notification{
		IdempotencyKey: key, Recipient: "ann@example.com", Channel: notifyq.ChannelEmail, Payload: fmt.Appendf(nil, `{"text":%q}`, key),
	}
	for _, change := range changes {
		change(&n)
	}
	return n
}

func (w *world) schedule(key string, changes ...change) uuid.UUID {
	w.t.Helper()
	s, err := w.client.Schedule(w.t.Context(), note(key, changes...))
	require.NoError(w.t, err)
	return s.ID
}

func (w *world) advance(d time.Duration) {
	w.t.Helper()
	require.NoError(w.t, notifyqtest.Advance(w.t.Context(), w.Pool, w.Schema, d))
}

// after advances the time, runs the due jobs and returns the new deliveries.
func (w *world) after(d time.Duration) []notifyq.Delivery {
	w.t.Helper()
	w.advance(d)
	before := len(w.provider.Deliveries())
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute) // only to end a test that hangs
	defer cancel()
	require.NoError(w.t, notifyqtest.RunDue(ctx, w.Pool, dbtest.WithMargins(w.cfg)))
	return w.provider.Deliveries()[before:]
}

func (w *world) job(id uuid.UUID) notifyq.Job {
	w.t.Helper()
	job, err := w.client.Get(w.t.Context(), id)
	require.NoError(w.t, err)
	return job
}

// exec runs a statement in which @ stands for the schema.
func (w *world) exec(sql string, args ...any) {
	w.t.Helper()
	_, err := w.Pool.Exec(context.WithoutCancel(w.t.Context()), strings.ReplaceAll(sql, "@", w.Schema+"."), args...)
	require.NoError(w.t, err)
}
