package listen_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/postgres/listen"
)

// patience bounds every wait for an expected event. No test measures it.
const patience = 2 * time.Minute

func await[T any](t *testing.T, c <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(patience):
		require.FailNow(t, what)
		panic("unreachable")
	}
}

// A run may miss work that arrives while it is running, so any number of triggers cause exactly one more run.
func TestThrottleRunsOnceMoreForCallsMadeMeanwhile(t *testing.T) {
	t.Parallel()
	began, goOn := make(chan bool), make(chan bool)
	p := listen.NewThrottle(func() { began <- true; <-goOn })
	p.Trigger()
	await(t, began, "it does not begin at once")
	for range 10_000 {
		p.Trigger()
	}
	goOn <- true
	await(t, began, "no second run after triggers during the first")
	goOn <- true
	p.Wait() // a third run would block here

	p.Trigger()
	await(t, began, "no run after an idle period")
	goOn <- true
	p.Wait()
}

func TestThrottleRunsOncePerInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int64
		p := listen.NewThrottle(func() { runs.Add(1) })
		for range 95 {
			p.Trigger()
			time.Sleep(time.Millisecond)
		}
		p.Wait()
		require.EqualValues(t, 11, runs.Load(), "at 0, 10, ..., 100 ms")
	})
}

func TestFailedNotifyIsLoggedAtDebugLevel(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	p := listen.NewNotifier("jobs", logger, func(ctx context.Context, kind string) error {
		if _, ok := ctx.Deadline(); !ok {
			t.Error("it may take for ever")
		}
		return errors.New("canary")
	})
	p.Trigger(t.Context())
	p.Wait()
	require.Contains(t, log.String(), `"level":"DEBUG","msg":"notify.failed","kind":"jobs","error":"unexpected error`)
	require.NotContains(t, log.String(), "canary")
}
