package released_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/scrape"
	"github.com/notifyq/notifyq/metrics"
)

// stats is a stub source that makes every metric appear.
type stats struct{}

func (stats) ChannelStates(context.Context) ([]notifyq.ChannelState, error) {
	return []notifyq.ChannelState{{Channel: notifyq.ChannelEmail}}, nil
}

func (stats) Holds(context.Context) ([]notifyq.Hold, error) {
	return []notifyq.Hold{{Channel: notifyq.ChannelEmail, Scope: notifyq.ScopeTenant, Cause: "failing"}}, nil
}

func (stats) Stats(context.Context) (notifyq.Stats, error) {
	return notifyq.Stats{Outbox: notifyq.OutboxStats{Failing: map[int]int64{1: 1}}}, nil
}

// metricNames returns notifyq's metrics with their types and labels, without the Go runtime and process metrics. The
// labels are compared as one value, because adding a label also breaks sums and joins.
func metricNames(t *testing.T) surface {
	found := make(surface)
	kinds := make(map[string]string)
	for line := range strings.Lines(scraped(t)) {
		if words := strings.Fields(line); strings.HasPrefix(line, "# TYPE notifyq_") {
			kinds[words[2]] = words[3]
			continue
		}
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, _, _ = strings.Cut(name, "{")
		if !strings.HasPrefix(name, "notifyq_") {
			continue
		}
		for _, part := range []string{"_bucket", "_sum", "_count"} {
			if whole := strings.TrimSuffix(name, part); kinds[whole] == "histogram" {
				name = whole
			}
		}
		var labels []string
		for _, label := range regexp.MustCompile(`([a-z_]+)="`).FindAllStringSubmatch(line, -1) {
			if label[1] != "le" {
				labels = append(labels, label[1])
			}
		}
		require.NotEmpty(t, kinds[name], "%s %s", name, rest)
		slices.Sort(labels)
		found.add(name, kinds[name], "labels ["+strings.Join(labels, " ")+"]")
	}
	return found
}

// scraped returns the metrics of a combined API and worker process.
func scraped(t *testing.T) string {
	pool, err := pgxpool.New(t.Context(), "host="+t.TempDir()) // it is never connected
	require.NoError(t, err)
	defer pool.Close()
	m, err := scrape.New(metrics.Config{Client: stats{}, Pool: pool, Binary: "notifyq-api"})
	require.NoError(t, err)
	m.InstrumentProvider(notifyq.ChannelEmail, nil)
	m.AddWorker(func() notifyq.WorkerStats {
		return notifyq.WorkerStats{
			PolledAt: time.Now(), Relay: notifyq.RelayStats{PolledAt: time.Now()},
			Doubted:    map[notifyq.Channel]bool{notifyq.ChannelEmail: false},
			Deliveries: map[notifyq.Channel]notifyq.DeliveryCounts{notifyq.ChannelEmail: {}},
		}
	})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.Run(ctx)
	}()
	defer func() {
		stop()
		<-ended
	}()
	ask := func(h http.Handler, accept string) *httptest.ResponseRecorder {
		r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, "/livez", nil), httptest.NewRecorder()
		r.Header.Set("Accept", accept)
		h.ServeHTTP(w, r)
		return w
	}
	for ask(m, "application/json").Code != http.StatusOK { // it waits for a sample
		require.NoError(t, ctx.Err())
	}
	ask(m.InstrumentHandler(m), "")
	return ask(m, "text/plain").Body.String()
}
