package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// forLooks repeats read for long enough to span several checks of the replication lag.
func forLooks(read func()) {
	for began := time.Now(); time.Since(began) < 3*time.Second; time.Sleep(poll) {
		read()
	}
}

// With the primary down, any read that a standby cannot run fails.
func TestSystemEveryReadWorksWithoutThePrimary(t *testing.T) {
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
		require.EqualValues(t, -1, stats.DeadRows, "unknown")
		_, err = client.ForTenant("").Stats(t.Context())
		require.NoError(t, err)
		_, err = client.Get(t.Context(), uuid.New())
		require.NotErrorIs(t, err, notifyq.ErrNotFound, "unknown")
		require.Error(t, err)
	}
}

func TestSystemReadsFallBackToPrimaryWhileReplicaIsDown(t *testing.T) {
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

// A result that misses a commit reports an age at least as old as that commit.
func TestSystemReadAgeBoundsReplicaLag(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	read := func() (jobs int, age time.Duration) {
		ctx, readAge := notifyq.WithReadAge(t.Context())
		page, err := r.client.List(ctx, notifyq.ListParams{})
		require.NoError(t, err)
		age, known := readAge.Max()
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

// A standby that is promoted while its primary keeps running has a diverging history.
func TestSystemPromotedReplicaIsNotUsed(t *testing.T) {
	t.Parallel()
	r := newReplicated(t)
	r.standby.Promote(t)
	id := r.schedule()
	get := func(ctx context.Context) error { _, err := r.client.Get(ctx, id); return err }
	require.False(t, asked(t, get))
	list := func(ctx context.Context) error { _, err := r.client.List(ctx, notifyq.ListParams{}); return err }
	require.Eventually(t, func() bool { return !asked(t, list) }, patience, poll)
	require.Equal(t, "the server is not a standby", r.logs.await(t, "reads.replica_away").attrs["reason"])
}
