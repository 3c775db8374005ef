package notifyq_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/resend"
)

func TestRetryOfAnAtMostOnceJobAfterAGatewayErrorWarns(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status       int
		policy       notifyq.AmbiguousPolicy
		deduplicates bool
		warned       bool
	}{
		"500":           {500, notifyq.AmbiguousPark, false, true},
		"504":           {504, notifyq.AmbiguousPark, false, true},
		"503":           {503, notifyq.AmbiguousPark, false, false},
		"deduplicated":  {500, notifyq.AmbiguousPark, true, false},
		"at least once": {500, notifyq.AmbiguousRetry, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var calls atomic.Int32
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if calls.Add(1) == 1 {
					w.WriteHeader(c.status)
				}
			}))
			t.Cleanup(gateway.Close)
			p, err := httpprovider.New(httpprovider.Config{URL: gateway.URL})
			require.NoError(t, err)
			b := newBundle(t)
			cfg := b.config(p)
			cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: p, Deduplicates: c.deduplicates}
			b.start(cfg)
			id := b.schedule(1, func(n *notifyq.Notification) { n.OnAmbiguous = c.policy })[0]
			require.Equal(t, notifyq.StatusSent, b.awaitEnd(id).Status)
			require.Equal(t, c.warned, strings.Contains(fmt.Sprint(b.logged("operation.warning")), "can send a duplicate"))
		})
	}
}

func TestBatchesKeepTheBoundOnDuplicates(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]notifyq.Status{0: notifyq.StatusSent, 100: notifyq.StatusDeadLettered} {
		var calls atomic.Int32
		vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if calls.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			_, _ = w.Write([]byte(`{"id":"1"}`))
		}))
		t.Cleanup(vendor.Close)
		p, err := resend.New(resend.Config{Key: "re_key", From: "shop@example.test", URL: vendor.URL, BatchSize: size})
		require.NoError(t, err)
		b := newBundle(t)
		cfg := b.config(p)
		cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: p, Deduplicates: true}
		cfg.MaxUnansweredCalls = 1
		b.start(cfg)
		id := b.schedule(1, func(n *notifyq.Notification) { n.Payload = []byte(`{"subject":"s","text":"t"}`) })[0]
		require.Equal(t, want, b.awaitEnd(id).Status)
	}
}

// awaitEnd waits until a job is sent or dead-lettered.
func (b *bundle) awaitEnd(id uuid.UUID) (job notifyq.Job) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		job, _ = b.client.Get(b.t.Context(), id)
		return job.Status == notifyq.StatusSent || job.Status == notifyq.StatusDeadLettered
	}, patience, poll)
	return job
}
