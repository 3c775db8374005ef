package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemRateLimitedBacklogDelaysNoOtherRecipient(t *testing.T) {
	t.Parallel()
	hotRecipient(t, 10_000, 1_000, notifyq.RateLimit{Max: 5, Window: 10 * time.Second}, 5)
}

// Jobs in quick succession are admitted before they have a worker slot. One that then waits longer is admitted again,
// so that it is not counted at a time when it did not start. The test is not parallel, because a slow worker admits
// nothing ahead.
func TestSystemRateLimitCountsTheStartOfAJobThatWasAdmittedAhead(t *testing.T) {
	level.Slow(t)
	const jobs, slots, hold = 1500, 4, time.Second
	r := newLimitRun(t)
	ns := emails("m", jobs)
	for i := range ns {
		ns[i].Recipient = fmt.Sprintf("user%d@example.test", i)
	}
	r.scheduleAll(ns)
	// Every slot is occupied twice, because no job may happen to be admitted ahead the first time.
	stalls := []struct {
		began time.Time
		over  chan struct{}
	}{{over: make(chan struct{})}, {over: make(chan struct{})}}
	var n atomic.Int32
	r.fail = func(notifyq.Delivery) error {
		i := n.Add(1)
		round, slot := i/(jobs/3), i%(jobs/3)
		if round < 1 || round > 2 || slot >= slots {
			return nil
		}
		stall := &stalls[round-1]
		if slot == slots-1 {
			stall.began = time.Now()
			time.AfterFunc(hold, func() { close(stall.over) })
		}
		<-stall.over
		return nil
	}
	only := r.config(notifyq.ProviderFunc(r.deliver)).Providers // a second channel would reserve a slot
	r.work(1, notifyq.WorkerConfig{Providers: only, Concurrency: slots, BatchSize: 1000}, notifyq.RateLimit{Max: 5, Window: time.Hour})
	starts := r.awaitStarts(jobs)
	r.awaitCount(jobs, limitSent)

	require.Greater(t, one[int](r.bundle, "select max(n) from (select count(*) as n from @rate_limit_reservations group by reserved_at) a"), slots,
		"none was admitted ahead")
	counted := make(map[uuid.UUID]time.Time, jobs)
	rows, err := r.Pool.Query(t.Context(), r.sql("select job_id, reserved_at from @rate_limit_reservations"))
	require.NoError(t, err)
	var id uuid.UUID
	var at time.Time
	_, err = pgx.ForEachRow(rows, []any{&id, &at}, func() error { counted[id] = at; return nil })
	require.NoError(t, err)
	for _, s := range starts {
		for _, stall := range stalls {
			if middle := stall.began.Add(hold / 2); r.began.Add(s.at).After(middle) {
				require.True(t, counted[s.job].After(middle), "a job that started after a stall kept its earlier reservation")
			}
		}
	}
}

func TestSystemRateLimitHoldsThroughRetries(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	r := newLimitRun(t)
	r.fail = func(d notifyq.Delivery) error {
		if d.Attempt < 3 {
			return errors.New("not yet")
		}
		return nil
	}
	ids := r.scheduleAll(mails("m", "hot@example.test", 5))
	r.work(3, notifyq.WorkerConfig{Retry: notifyq.RetryPolicy{BaseDelay: 20 * time.Millisecond, MaxDelay: 40 * time.Millisecond}}, notifyq.RateLimit{Max: 2, Window: time.Second})
	starts := r.awaitStarts(3 * len(ids))
	requireWindow(t, starts, 2, time.Second)
	r.awaitCount(len(ids), limitSent)
}

func TestSystemRateLimitChangeAppliesImmediately(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	r := newLimitRun(t)
	r.scheduleAll(mails("m", "hot@example.test", 12))
	stop := r.work(2, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 4, Window: time.Second})
	r.awaitStarts(4)
	stop()
	before := len(r.started())
	r.work(2, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 2, Window: time.Second})
	starts := firsts(r.awaitStarts(12))
	requireWindow(t, starts, 4, time.Second)
	requireWindow(t, starts[before:], 2, time.Second)
	require.GreaterOrEqual(t, starts[before].at-starts[before-2].at, time.Second, "what went before the change counts")
}

func TestSystemRateLimitHoldsInTwoWindowsAtOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	r := newLimitRun(t)
	r.scheduleAll(mails("m", "hot@example.test", 6))
	r.work(3, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 2, Window: time.Second}, notifyq.RateLimit{Max: 3, Window: 2 * time.Second})
	starts := r.awaitStarts(6)
	requireWindow(t, starts, 2, time.Second)
	requireWindow(t, starts, 3, 2*time.Second)
}

// Rate-limited jobs are still delivered when database latency makes every admission stale by the time of the start.
func TestSystemRateLimitWorksWithASlowDatabase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	r := newLimitRun(t)
	r.scheduleAll(mails("m", "hot@example.test", 12))
	slow := r.newPool(func(cfg *pgxpool.Config) {
		dialer := &net.Dialer{}
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			return slowConn{conn, 60 * time.Millisecond}, err
		}
	})
	r.bundle = r.through(slow)
	r.work(2, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 4, Window: time.Second})
	requireWindow(t, r.awaitStarts(12), 4, time.Second)
	r.awaitCount(12, limitSent)
}
