//go:build system

package integration

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// On a server of its own.
func TestSystemWorkerSurvivesDatabaseRestart(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	c, answers := held()
	cfg := b.config(c)
	cfg.Concurrency = 20

	// The database is not there when the worker starts.
	first := b.schedule()
	server.Stop(t)
	w := b.start(cfg)
	b.logs.await(t, "worker.database_away")
	server.Restart(t)
	c.next(t)
	answerAll(t, answers, 1, nil)
	b.await(first, notifyq.StatusSent)

	// It crashes while deliveries run and comes back within their lease: what ended meanwhile is kept and written.
	ids := b.scheduleMany(20)
	for range ids {
		c.next(t)
	}
	server.Crash(t)
	answerAll(t, answers, len(ids)/2, nil)
	b.logs.await(t, "worker.record_failed")
	server.Restart(t)
	answerAll(t, answers, len(ids)/2, nil)
	b.awaitCount(notifyq.StatusSent, len(ids)+1)
	requireOnce(t, c, append(ids, first))
	b.logs.await(t, "worker.record_recovered")
	require.NoError(t, w.stop())
	require.Empty(t, b.logs.matching("jobs.recovered", nil))

	// It stays away for longer than the leases: whoever comes first, the outcome or recovery, has it, and a repetition
	// goes under the same key.
	c, answers = held()
	cfg = b.config(c)
	cfg.Concurrency, cfg.Lease = 20, time.Second
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: 900 * time.Millisecond}
	ids = b.scheduleMany(5)
	b.start(cfg)
	for range ids {
		c.next(t)
	}
	server.Stop(t)
	close(answers)
	<-time.After(1200 * time.Millisecond) // the lease
	server.Restart(t)
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
		require.LessOrEqual(t, c.times()[id], 2)
	}
}

// Packets vanish, and no connection is cut. A call gets a quarter of the lease; after that the worker knows, and what it
// holds is still its own when there is an answer again.
func TestSystemWorkerSurvivesNetworkBlackHole(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	proxy := dbtest.NewProxy(t, b.URL)
	c, answers := held()
	cfg := b.config(c)
	cfg.Lease = 12 * time.Second
	ids := b.scheduleMany(1)
	b.behind(proxy).start(cfg)
	c.next(t)

	lighten := proxy.Darken()
	close(answers)
	b.logs.await(t, "worker.poll_failed")
	b.logs.await(t, "worker.record_failed")
	require.Equal(t, 1, b.count(`@notification_queue where leased_until > now()`), "the worker notices before the lease expires")
	ids = append(ids, b.scheduleMany(10)...)
	require.Equal(t, notifyq.StatusProcessing, b.job(ids[0]).Status)

	lighten()
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
}

// A connection that is asked for while packets vanish is never made. The worker has two, and pgx alone would wait for
// each of them for two minutes, whatever the network does meanwhile.
func TestSystemHungDialTimesOut(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var dark atomic.Bool
	dark.Store(true)
	pool := b.newPool(func(cfg *pgxpool.Config) {
		dial := cfg.ConnConfig.DialFunc
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			if dark.Load() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return dial(ctx, network, address)
		}
	})
	id := b.schedule()
	b.through(pool).run(accepting())
	require.Eventually(t, func() bool { return len(b.logs.matching("worker.database_away", nil)) > 1 }, patience, poll)
	dark.Store(false)
	b.await(id, notifyq.StatusSent)
}
