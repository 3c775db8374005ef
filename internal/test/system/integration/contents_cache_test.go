package integration

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/tracelog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// scheduleSharing schedules mails that take turns among the texts. Each recipient starts with its text.
func (b *bundle) scheduleSharing(each int, texts ...string) {
	mails := make([]notifyq.Notification, each*len(texts))
	for k, text := range texts {
		payload := `{"$contentRef":"` + b.storeContent(text) + `"}`
		for i := range each {
			mails[i*len(texts)+k] = mailWith(fmt.Sprint(text, "-", i), payload)
		}
	}
	b.scheduleAll(mails)
}

func assertOwnContent(t *testing.T, d notifyq.Delivery) {
	t.Helper()
	text, _, _ := strings.Cut(d.Recipient, "-")
	assert.Equal(t, `"`+text+`"`, string(d.Payload))
}

func TestContentOfInterleavedMailsIsLoadedOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleSharing(10, "a", "b", "c")
	var loads atomic.Int32
	count := func(_ context.Context, _ tracelog.LogLevel, event string, data map[string]any) {
		if event == "BatchQuery" && strings.Contains(fmt.Sprint(data["sql"]), "select h.hash") {
			loads.Add(1)
		}
	}
	traced := b.Pool.Config()
	traced.ConnConfig.Tracer = &tracelog.TraceLog{Logger: tracelog.LoggerFunc(count), LogLevel: tracelog.LogLevelInfo}
	pool, err := pgxpool.NewWithConfig(t.Context(), traced)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	cfg := b.config(newCourier(func(_ context.Context, d notifyq.Delivery) error {
		assertOwnContent(t, d)
		clear(d.Payload) // must not reach the cache
		return nil
	}))
	cfg.Concurrency, cfg.BatchSize = 30, 100
	w, err := notifyq.NewWorker(pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	b.startRun(w.Run)
	b.awaitCount(notifyq.StatusSent, 30)
	require.EqualValues(t, 3, loads.Load())
}

func TestContentThatWasDeletedIsNotSentFromTheCache(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleSharing(2, "a")
	later := mailWith("later", `{"$contentRef":"`+b.storeContent("a")+`"}`)
	later.Delay = day
	id, proceed := b.scheduled(later).ID, make(chan struct{})
	defer close(proceed)
	c := newCourier(func(context.Context, notifyq.Delivery) error { <-proceed; return nil }) // keeps the content cached
	b.run(c)
	c.next(t)
	c.next(t)
	b.exec(`update @contents set tenant = 'hidden'`)
	b.exec(`update @notification_queue set next_attempt_at = now() where id = $1`, id)
	b.logs.awaitJob(t, "job.load_failed", id)
	require.Zero(t, c.times()[id])
	b.exec(`update @contents set tenant = ''`)
}

// pickyBatcher refuses to batch the content "file".
type pickyBatcher struct{ batcher }

func (pickyBatcher) CanBatch(d notifyq.Delivery) bool { return string(d.Payload) != `"file"` }

func TestContentIsSentInBatches(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleSharing(15, "a", "b")
	var calls, batched atomic.Int32
	b.start(b.config(pickyBatcher{func(_ context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
		calls.Add(1)
		for _, d := range batch {
			batched.Add(1)
			if d.Payload[0] == '"' {
				assertOwnContent(t, d)
			}
		}
		return make([]notifyq.DeliveryResult, len(batch))
	}}))
	b.awaitCount(notifyq.StatusSent, 30)
	require.EqualValues(t, 3, calls.Load())
	b.scheduleSharing(5, "file")
	b.awaitCount(notifyq.StatusSent, 35)
	require.EqualValues(t, 30, batched.Load(), "CanBatch sees the complete payload")
	b.scheduleMany(10, numbered(10))
	b.awaitCount(notifyq.StatusSent, 45)
	require.Greater(t, int(batched.Load()), 30, "plain jobs are still batched")
}
