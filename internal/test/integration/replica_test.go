package integration

import (
	"context"
	"testing"
	"time"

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
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{Reads: r.replica})
	return r
}

func (r *replicated) replicaPool(edit func(cfg *pgxpool.Config)) *pgxpool.Pool {
	r.t.Helper()
	cfg, err := pgxpool.ParseConfig(r.standby.URL())
	require.NoError(r.t, err)
	if edit != nil {
		edit(cfg)
	}
	pool, err := pgxpool.NewWithConfig(r.t.Context(), cfg)
	require.NoError(r.t, err)
	r.t.Cleanup(pool.Close)
	return pool
}

// forLooks reads for long enough that the servers are asked several times how far they are.
func forLooks(read func()) {
	for began := time.Now(); time.Since(began) < 3*time.Second; time.Sleep(poll) {
		read()
	}
}

// asked makes a call and tells whether the replica answered it.
func asked(t *testing.T, call func(ctx context.Context) error) (replica bool) {
	t.Helper()
	ctx, age := notifyq.WithReadAge(t.Context())
	require.NoError(t, call(ctx))
	return age.FromReplica()
}

func TestReplicaAnswersForWhatItHasAndThePrimaryForTheRest(t *testing.T) {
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
	require.True(t, asked(t, get(old)))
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

// Without the primary, what a standby can't run fails.
func TestEveryReadWorksWithoutThePrimary(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	r.client = r.newClient(r.Pool, notifyq.ClientConfig{})
	zoo := r.zoo()
	r.standby.CatchUp(t)
	r.server.Stop(t)
	for _, mode := range queryModes {
		pool := r.replicaPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
		client := r.newClient(r.Pool, notifyq.ClientConfig{
			Reads: pool, RecipientKey: func(_ notifyq.Channel, recipient string) string { return recipient },
		})
		for i := 0; i < len(zoo); i += 7 { // of every kind
			job := zoo[i]
			got, err := client.Get(t.Context(), job.ID)
			require.NoError(t, err)
			require.Equal(t, job, got)
			_, err = client.Attempts(t.Context(), job.ID)
			require.NoError(t, err)
			_, err = client.ForTenant(job.Tenant).GetByKey(t.Context(), job.IdempotencyKey)
			require.NoError(t, err)
			for _, p := range []notifyq.ListParams{
				{Status: job.Status}, {Status: job.Status, Tenant: job.Tenant}, {Recipient: job.Recipient}, {Channel: job.Channel}, {Tenant: job.Tenant},
			} {
				p.Limit = 1000
				page, err := client.List(t.Context(), p)
				require.NoError(t, err)
				require.Contains(t, page.Jobs, job)
			}
		}
		stats, err := client.Stats(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, -1, stats.DeadRows, "nobody knows")
		_, err = client.ForTenant("").Stats(t.Context())
		require.NoError(t, err)
		_, err = client.Get(t.Context(), uuid.New())
		require.NotErrorIs(t, err, notifyq.ErrNotFound, "nobody knows")
		require.Error(t, err)
	}
}

func TestPrimaryAnswersWhileTheReplicaIsAway(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	id := r.schedule()
	r.standby.CatchUp(t)
	get := func(ctx context.Context) error { _, err := r.client.Get(ctx, id); return err }
	require.True(t, asked(t, get))
	r.standby.Stop(t)
	forLooks(func() { require.False(t, asked(t, get)) })
	require.Len(t, r.logs.matching("reads.replica_away", nil), 1)
	r.standby.Restart(t)
	require.Eventually(t, func() bool { return asked(t, get) }, patience, poll)
	require.Len(t, r.logs.matching("reads.replica_back", nil), 1)
}

// An answer that lacks what was committed at a time says that it is at least that old.
func TestAnswersAreNoOlderThanTheySay(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	read := func() (jobs int, age time.Duration) {
		ctx, told := notifyq.WithReadAge(t.Context())
		page, err := r.client.List(ctx, notifyq.ListParams{})
		require.NoError(t, err)
		age, known := told.Max()
		if !known {
			age = -1
		}
		return len(page.Jobs), age
	}
	r.schedule()
	began := time.Now()
	catchUp := r.standby.Lag(t)
	require.Eventually(t, func() bool { _, age := read(); return age >= 0 }, patience, poll, "both servers were asked")
	r.schedule()
	committed := time.Now()
	forLooks(func() {
		least := time.Since(committed)
		jobs, age := read()
		require.Equal(t, 1, jobs)
		require.GreaterOrEqual(t, age, least)
	})
	catchUp()
	require.Eventually(t, func() bool {
		sinceLag := time.Since(began)
		jobs, age := read()
		return jobs == 2 && age < sinceLag
	}, patience, poll)
}

// A former standby that was promoted while its primary lives on has a past of its own.
func TestPromotedReplicaIsLeftAlone(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	r.standby.Promote(t)
	id := r.schedule()
	get := func(ctx context.Context) error { _, err := r.client.Get(ctx, id); return err }
	require.False(t, asked(t, get))
	list := func(ctx context.Context) error { _, err := r.client.List(ctx, notifyq.ListParams{}); return err }
	require.Eventually(t, func() bool { return !asked(t, list) }, patience, poll)
	require.Equal(t, "the server is no standby", r.logs.await(t, "reads.replica_away").attrs["reason"])
}
