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

// patience bounds every wait for something that has to happen. No test measures it.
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

// What is asked for while it is being done may not have been seen by that: it is done once more, and only once.
func TestThrottleRunsOnceMoreForWhatCameMeanwhile(t *testing.T) {
	t.Parallel()
	began, goOn := make(chan bool), make(chan bool)
	p := listen.NewThrottle(func() { began <- true; <-goOn })
	p.Trigger()
	await(t, began, "it does not begin at once")
	for range 10_000 {
		p.Trigger()
	}
	goOn <- true
	await(t, began, "what was asked for meanwhile is not done")
	goOn <- true
	p.Wait() // or it would be waiting for somebody to see a third begin

	p.Trigger()
	await(t, began, "it has stopped for good")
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

func TestFailedNotifyIsLoggedForDebuggingOnly(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	p := listen.NewNotifier("jobs", logger, func(ctx context.Context, kind string) error {
		if _, ok := ctx.Deadline(); !ok {
			t.Error("it may take for ever")
		}
		return errors.New("canary")
	})
	p.Trigger()
	p.Wait()
	require.Contains(t, log.String(), `"level":"DEBUG","msg":"notify.failed","kind":"jobs","error":"database connection failed`)
	require.NotContains(t, log.String(), "canary")
}
