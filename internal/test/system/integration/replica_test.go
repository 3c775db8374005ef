package integration

import (
	"context"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// replicated is a bundle whose client reads on a standby.
type replicated struct {
	*bundle
	server, standby *dbtest.Server
	replica         *pgxpool.Pool
}

func newReplicated(t *testing.T) *replicated {
	t.Helper()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	r := &replicated{bundle: b, server: server, standby: server.Standby(t)}
	r.replica = r.replicaPool(nil)
	// The first read and its lag check each need a session. Connecting would count against their time limits.
	for range 2 {
		conn, err := r.replica.Acquire(t.Context())
		require.NoError(t, err)
		defer conn.Release()
	}
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{Reads: r.replica})
	return r
}

func (r *replicated) replicaPool(edit func(cfg *pgxpool.Config)) *pgxpool.Pool {
	r.t.Helper()
	cfg, err := pgxpool.ParseConfig(r.standby.URL())
	require.NoError(r.t, err)
	cfg.ConnConfig.Tracer = dbtest.CheckStatements(r.t)
	if edit != nil {
		edit(cfg)
	}
	pool, err := pgxpool.NewWithConfig(r.t.Context(), cfg)
	require.NoError(r.t, err)
	r.t.Cleanup(pool.Close)
	return pool
}

// asked makes a call and reports whether the replica served it.
func asked(t *testing.T, call func(ctx context.Context) error) (replica bool) {
	t.Helper()
	ctx, age := notifyq.WithReadAge(t.Context())
	require.NoError(t, call(ctx))
	return age.FromReplica()
}

func TestReplicaServesWhatItHasAndThePrimaryTheRest(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	old := r.schedule()
	catchUp := r.standby.Lag(t)
	_, err := r.client.Cancel(t.Context(), old, notifyq.Operation{})
	require.NoError(t, err)
	fresh := r.schedule()

	var job notifyq.Job
	get := func(id uuid.UUID) func(ctx context.Context) error {
		return func(ctx context.Context) (err error) { job, err = r.client.Get(ctx, id); return err }
	}
	require.True(t, asked(t, get(old)), r.logs.written())
	require.Equal(t, notifyq.StatusPending, job.Status, "as the replica knows it")
	require.False(t, asked(t, get(fresh)))
	require.Equal(t, fresh, job.ID)
	key := job.IdempotencyKey
	require.False(t, asked(t, func(ctx context.Context) error { _, err := r.client.GetByKey(ctx, key); return err }))
	require.False(t, asked(t, func(ctx context.Context) error { _, err := r.client.Attempts(ctx, fresh); return err }))
	_, err = r.client.Get(t.Context(), uuid.New())
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	var page notifyq.Page
	require.True(t, asked(t, func(ctx context.Context) (err error) {
		page, err = r.client.List(ctx, notifyq.ListParams{})
		return err
	}))
	require.Len(t, page.Jobs, 1)

	_, err = r.client.Cancel(t.Context(), fresh, notifyq.Operation{})
	require.NoError(t, err, "which the replica knows nothing of")
	catchUp()
	r.standby.CatchUp(t)
	require.True(t, asked(t, get(old)))
	require.Equal(t, notifyq.StatusCancelled, job.Status)
}
