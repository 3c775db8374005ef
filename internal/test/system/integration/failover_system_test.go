package integration

import (
	"context"
	"fmt"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// pair is a primary, its synchronous standby, and the address that clients connect to.
type pair struct {
	old, next *dbtest.Server
	url       string
	failOver  func(t *testing.T)
}

// failovers are the ways in which a primary is replaced.
var failovers = map[string]func(t *testing.T, old, next *dbtest.Server) pair{
	"the former primary answers as a standby, and the address moves": func(t *testing.T, old, next *dbtest.Server) pair {
		address := dbtest.NewProxy(t, old.URL())
		return pair{old, next, address.URL(), func(t *testing.T) {
			old.Demote(t)
			next.Promote(t)
			address.Lead(t, next.URL())
		}}
	},
	"the primary's host vanishes, and the address moves": func(t *testing.T, old, next *dbtest.Server) pair {
		host := dbtest.NewProxy(t, old.URL())
		address := dbtest.NewProxy(t, host.URL())
		return pair{old, next, address.URL(), func(t *testing.T) {
			t.Cleanup(host.Darken())
			next.Promote(t)
			address.Lead(t, next.URL())
		}}
	},
	"the primary dies, and clients know both hosts": func(t *testing.T, old, next *dbtest.Server) pair {
		u, err := url.Parse(old.URL())
		require.NoError(t, err)
		other, err := url.Parse(next.URL())
		require.NoError(t, err)
		u.Host += "," + other.Host
		u.RawQuery += "&target_session_attrs=primary"
		return pair{old, next, u.String(), func(t *testing.T) {
			old.Crash(t)
			next.Promote(t)
		}}
	},
}

// After a failover, work resumes without intervention, no accepted job is lost, and no call has to be repeated because
// of a stale connection.
func TestSystemFailoverLosesNoJob(t *testing.T) {
	t.Parallel()
	for name, prepare := range failovers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old := dbtest.NewServer(t)
			db := old.New(t)
			next := old.Standby(t)
			next.Synchronous(t)
			p := prepare(t, old, next)
			b := bundleOn(t, db)
			b = b.through(openPool(t, p.url, notifyq.TendPool))
			c := accepting()
			cfg := b.config(c)
			cfg.Publisher = acknowledging()
			cfg.Relay.Topics = "*"
			b.start(cfg)
			stop := b.scheduleAllTheTime()
			require.Eventually(t, func() bool { return b.count(`@notification_outcomes`) >= 20 }, patience, poll)

			p.failOver(t)
			b.awaitWritable()
			for range 5 {
				require.NoError(t, b.client.PauseChannel(t.Context(), "SMS", notifyq.Operation{}))
				require.NoError(t, b.client.ResumeChannel(t.Context(), "SMS", notifyq.Operation{}))
			}
			after := b.schedule()
			b.await(after, notifyq.StatusSent)
			ids := append(stop(), after)
			t.Logf("%d accepted", len(ids))
			require.Equal(t, len(ids), b.count(`@notifications where id = any($1::uuid[])`, ids), "nothing that was accepted is missing")
			require.Eventually(t, func() bool { // a cancelled call may still add a job
				return one[bool](b, `select count(*) = (select count(*) from @notifications) from @notification_outcomes where status = 2`)
			}, patience, poll, "every job is sent")
			require.Eventually(t, func() bool { return b.count(`@outbox_events where published_at is null`) == 0 }, patience, poll)
			require.Zero(t, b.count(`@check_invariants()`))
		})
	}
}

// A worker has three connections. If all of them hang, it renews its leases on new ones before they expire.
func TestSystemLeasesAreRenewedOnNewConnections(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	host := dbtest.NewProxy(t, b.URL)
	address := dbtest.NewProxy(t, host.URL())
	c, results := held()
	cfg := b.config(c)
	cfg.Client, cfg.Lease = nil, 2*renewableLease
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: patience}
	id := b.schedule()
	b.behind(address).start(cfg)
	c.next(t)
	b.start(cfg) // recovers any job whose lease is not renewed
	until := func() time.Time {
		return one[time.Time](b, `select leased_until from @notification_queue where id = $1`, id)
	}

	t.Cleanup(host.Darken())
	b.logs.await(t, "worker.poll_failed")
	address.Lead(t, b.URL)
	last := until().Add(cfg.Lease)
	require.Eventually(t, func() bool { return until().After(last) }, patience, poll)
	respondAll(t, results, 1, nil)
	b.await(id, notifyq.StatusSent)
	require.Len(t, c.all(), 1)
}

// awaitWritable waits until a write succeeds.
func (b *bundle) awaitWritable() {
	b.t.Helper()
	began := time.Now()
	require.Eventually(b.t, func() bool {
		ctx, cancel := context.WithTimeout(b.t.Context(), 5*time.Second)
		defer cancel()
		return b.client.ResumeChannel(ctx, "SMS", notifyq.Operation{}) == nil
	}, patience, poll)
	b.t.Logf("answers after %s", time.Since(began))
}

// scheduleAllTheTime retries each call until it is accepted, as callers do. stop returns the accepted jobs.
func (b *bundle) scheduleAllTheTime() (stop func() []uuid.UUID) {
	var mu sync.Mutex
	var ids []uuid.UUID
	ctx, cancel := context.WithCancel(b.t.Context())
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				n := email(fmt.Sprintf("all the time %d %d", caller, i))
				for ctx.Err() == nil {
					call, end := context.WithTimeout(ctx, 2*time.Second)
					s, err := b.client.Schedule(call, n)
					end()
					if err == nil {
						mu.Lock()
						ids = append(ids, s.ID)
						mu.Unlock()
						time.Sleep(poll) // limits the backlog to what the test can drain
						break
					}
				}
			}
		})
	}
	return func() []uuid.UUID {
		cancel()
		callers.Wait()
		return ids
	}
}
