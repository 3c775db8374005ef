//go:build system

package integration

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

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
			last, e := b.next(p), b.next(p)
			for e.AttemptedAt.Sub(last.AttemptedAt) < 3*time.Second { // until then, all events are retried repeatedly
				last, e = e, b.next(p)
			}
			b.awaitEvent(e.ID, func(row eventRow) bool { return row.Failures == e.Attempt })
			back.Store(true)
			waiting := b.publish(200)
			require.Greater(t, b.next(p).AttemptedAt.Sub(e.AttemptedAt), 500*time.Millisecond, "untried events probe once a second")
			b.awaitPublished(append(ids, waiting...)...)
			require.Zero(t, one[int](b, `select sum(failure_count)::int from @outbox_events where id = any($1)`, waiting))
		})
	}
}
