package integration

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// awaitSilence discards sends until there are none for three seconds. It counts short waits, so that a stall of the
// process does not pass for silence.
func (p *post) awaitSilence() {
	for waits := 0; waits < 15; {
		select {
		case <-p.started:
			waits = 0
		case <-time.After(200 * time.Millisecond):
			waits++
		}
	}
}

// An open circuit is probed by one event at a time. The others wait without using an attempt.
func TestSystemOpenEndpointCircuitSendsOneProbeAtATime(t *testing.T) {
	t.Parallel()
	for name, publisher := range map[string]func(*post) notifyq.Publisher{
		"the only one":   func(p *post) notifyq.Publisher { return at(p, notifyq.Endpoint{Name: "shop", Concurrency: 10}) },
		"one of several": func(p *post) notifyq.Publisher { return byTopic(p) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			var back atomic.Bool
			p := downUntil(&back, notifyq.Rejected(errSend))
			ids := b.publish(20)
			b.relay(publisher(p))
			b.next(p)
			p.awaitSilence() // until then, all events are retried repeatedly
			e := b.next(p)
			b.awaitEvent(e.ID, func(row eventRow) bool { return row.Failures == e.Attempt })
			back.Store(true)
			waiting := b.publish(200)
			require.Greater(t, b.next(p).AttemptedAt.Sub(e.AttemptedAt), 500*time.Millisecond, "untried events probe once a second")
			b.awaitPublished(append(ids, waiting...)...)
			require.Zero(t, one[int](b, `select sum(failure_count)::int from @outbox_events where id = any($1)`, waiting))
		})
	}
}

// The relay does not know which endpoint the next events are for, and must get past all those of a hanging receiver.
func TestSystemBacklogOfAHangingReceiverDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	p := newPost(func(ctx context.Context, e notifyq.Event) error {
		switch e.Topic {
		case "hangs":
			<-ctx.Done()
			return ctx.Err()
		case "fails":
			return notifyq.Rejected(errSend)
		}
		return nil
	})
	b.backlog(10_000, "hangs")
	b.backlog(1_000, "fails")
	b.relay(byTopic(p), defaults).asked = true
	b.next(p)
	for range 2 { // before and after the relay has seen the backlog
		healthy := b.publish(100, withTopic("healthy"))
		b.client.Wake()
		b.awaitPublished(healthy...)
	}
	require.NotZero(t, one[int](b, `select count(*)::int from @outbox_events where topic = 'hangs' and claim_token is not null`))
	require.Zero(t, one[int](b, `select count(*)::int from @outbox_events where topic = 'hangs' and failure_count > 0`))
}

func TestSystemEndpointIsSentItsDeferredBacklogByAnotherRelay(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var back atomic.Bool
	p := downUntil(&back, notifyq.RetryAfter(notifyq.Rejected(errSend), time.Second))
	ids := b.publish(300)
	first := b.relay(byTopic(p))
	require.Eventually(t, func() bool {
		return b.count("@outbox_events where failure_count = 0 and next_attempt_at > now() + interval '20 min'") > 200
	}, patience, poll, "the backlog is not claimed again during the outage")
	require.NoError(t, first.stop())
	back.Store(true)
	b.relay(byTopic(p))
	b.awaitPublished(ids...)
}

// eventTable is the outbox or tenants' deliveries, with one endpoint.
type eventTable struct {
	*hookFixture
	name, endpoint string
}

// forBothEventTables runs test with the endpoint "shop". receive is called with the body of each event that it is sent.
func forBothEventTables(t *testing.T, test func(t *testing.T, e eventTable, start func(receive func(body string)))) {
	t.Run("outbox", func(t *testing.T) {
		t.Parallel()
		h := newHookFixture(t)
		test(t, eventTable{h, "outbox_events", "shop"}, func(receive func(string)) {
			p := newPost(func(_ context.Context, e notifyq.Event) error {
				receive(string(e.Body))
				return nil
			})
			route := func(e notifyq.Event) notifyq.Endpoint {
				if e.Topic == "" { // the relay asks whether there is only one endpoint
					return notifyq.Endpoint{}
				}
				return notifyq.Endpoint{Name: e.Topic, Concurrency: 10}
			}
			h.relay(hub{p, route}, func(cfg *notifyq.RelayConfig) { cfg.Concurrency = 200 })
		})
	})
	t.Run("deliveries", func(t *testing.T) {
		t.Parallel()
		h := newHookFixture(t)
		var receiver atomic.Pointer[func(string)]
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			(*receiver.Load())(string(body))
		}))
		t.Cleanup(server.Close)
		h.url = server.URL
		h.create("acme", "shop")
		test(t, eventTable{h, "webhook_deliveries", one[string](h.bundle, `select id from @tenant_endpoints`)}, func(receive func(string)) {
			receiver.Store(&receive)
			h.worker()
		})
	})
}

// add writes n new events.
func (e eventTable) add(n int, body string) error {
	var columns, values string
	if e.name == "webhook_deliveries" {
		columns, values = ", event_id, endpoint_id", ", gen_random_uuid(), $3::text"
	}
	_, err := e.Pool.Exec(context.Background(), e.sql(`insert into @`+e.name+` (id, created_at, next_attempt_at, topic, key, body`+columns+`)
		select gen_random_uuid(), now(), now(), 'shop', '', convert_to($2, 'UTF8')`+values+` from generate_series(1, $1::int) where $3::text <> ''`),
		n, `{"is":"`+body+`"}`, e.endpoint)
	return err
}

func (e eventTable) deferAll() {
	e.exec(`update @`+e.name+` set deferred_for = $1, next_attempt_at = now() + interval '1 hour'`, e.endpoint)
}

// Each send causes several new events, so the endpoint never catches up with them.
func TestSystemDeferredEventsAreOvertakenWithinABound(t *testing.T) {
	t.Parallel()
	forBothEventTables(t, func(t *testing.T, e eventTable, start func(func(string))) {
		const backlog = 300
		require.NoError(t, e.add(backlog, "old"))
		e.deferAll()
		var old, overtaking atomic.Int32
		start(func(body string) {
			time.Sleep(300 * time.Millisecond)
			if strings.Contains(body, `"is":"old"`) {
				old.Add(1)
			} else if old.Load() < backlog {
				overtaking.Add(1)
			}
			if old.Load() < backlog && t.Context().Err() == nil {
				assert.NoError(t, e.add(5, "new"))
			}
		})
		require.Eventually(t, func() bool { return old.Load() >= backlog || overtaking.Load() > 2*backlog }, patience, poll)
		require.EqualValues(t, backlog, old.Load(), "after %d new events", overtaking.Load())
		t.Log(overtaking.Load(), "new events overtook the backlog")
	})
}

func TestSystemOldestDeferredEventsAreResumedFirst(t *testing.T) {
	t.Parallel()
	forBothEventTables(t, func(t *testing.T, e eventTable, _ func(func(string))) {
		for i, failures := range []int{0, 2, 1, 3, 0} {
			require.NoError(t, e.add(1, string(rune('a'+i))))
			e.exec(`update @`+e.name+` set failure_count = $1 where created_at = (select max(created_at) from @`+e.name+`)`, failures)
		}
		e.deferAll()
		s := store.New(e.Schema, store.Guards{})
		if e.name == "webhook_deliveries" {
			s.UseDeliveries()
		}
		require.NoError(t, s.ResumeEvents(t.Context(), e.Pool, e.endpoint, 3, false))
		require.Equal(t, "abc", one[string](e.bundle, `select string_agg(convert_from(body, 'UTF8')::json ->> 'is', '' order by created_at)
			from @`+e.name+` where deferred_for is null and next_attempt_at <= now()`))
	})
}
