package integration

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/templates"
)

const replicasInTurn = 3

// requireShares sends a trickle of work that lasts for about thirty turns, and returns how much each replica took. None may take
// more than twice its share.
func requireShares(t *testing.T, send func(), taken func(replica int) int64) []int64 {
	t.Helper()

	// After a slow claim, such as the first on a new connection, all replicas claim for a second. The quickest can win all 20 items
	// of that second. The total leaves room for two such seconds.
	const total = 90

	pace := time.NewTicker(50 * time.Millisecond)
	defer pace.Stop()
	for range total {
		<-pace.C
		send()
	}

	shares := make([]int64, replicasInTurn)
	var sum int64
	require.Eventually(t, func() bool {
		sum = 0
		for i := range shares {
			shares[i] = taken(i)
			sum += shares[i]
		}
		return sum >= total
	}, patience, poll)

	t.Log("shares:", shares)
	require.LessOrEqual(t, slices.Max(shares), 2*sum/replicasInTurn, "shares: %v", shares)
	return shares
}

func prepareTemplate(t *testing.T, name string) func(context.Context, *notifyq.Delivery) error {
	t.Helper()
	files := fstest.MapFS{name + "/email.tmpl": {Data: []byte(`{{define "subject"}}Hi{{end}}{{define "text"}}Hi{{end}}`)}}
	set, err := templates.New(templates.Config{FS: files})
	require.NoError(t, err)
	return set.Prepare
}

func TestSystemFaultyWorkerTakesOnlyItsShare(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	faults := map[string]func(*notifyq.WorkerConfig){
		"missing template":   func(cfg *notifyq.WorkerConfig) { cfg.Prepare = prepareTemplate(t, "old") },
		"allowed recipients": func(cfg *notifyq.WorkerConfig) { cfg.AllowedRecipients = []string{"@staging.test"} },
		"failing Prepare": func(cfg *notifyq.WorkerConfig) {
			cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return errors.New("broken") }
		},
		"mock provider": func(cfg *notifyq.WorkerConfig) {
			cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: accepting()}
		},
	}

	payload, err := templates.Payload("new", "", map[string]any{})
	require.NoError(t, err)

	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			b := newBundle(t)
			var delivered atomic.Int64
			vendor := provider(func(notifyq.Delivery) error {
				delivered.Add(1)
				return nil
			})

			// Only a job's first attempt counts, because any worker may retry it.
			var seen sync.Map
			var taken [replicasInTurn]atomic.Int64
			var workers [replicasInTurn]*notifyq.Worker
			for i := range workers {
				workers[i] = b.elsewhere().listening(vendor, func(cfg *notifyq.WorkerConfig) {
					cfg.Prepare = prepareTemplate(t, "new")
					if i == 0 {
						fault(cfg)
					}

					prepare := cfg.Prepare
					cfg.Prepare = func(ctx context.Context, d *notifyq.Delivery) error {
						if _, again := seen.LoadOrStore(d.Key, true); !again {
							taken[i].Add(1)
						}
						return prepare(ctx, d)
					}
				})
			}

			send := func() {
				n := email(uuid.NewString())
				n.Payload = payload
				_, err := b.client.Schedule(t.Context(), n)
				require.NoError(t, err)
			}
			shares := requireShares(t, send, func(i int) int64 {
				if name == "allowed recipients" {
					return workers[i].Stats().Claimed // a refused job never reaches Prepare, and is not retried
				}
				return taken[i].Load()
			})

			require.Eventually(t, func() bool { return delivered.Load() >= shares[1]+shares[2] }, patience, poll)
		})
	}
}

func TestSystemRelayWithTheWrongPublisherTakesOnlyItsShare(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newBundle(t)

	// Every publisher acknowledges, so any of them may be the one that sends to the wrong broker.
	var relays []*runningRelay
	for range replicasInTurn {
		relays = append(relays, b.elsewhere().listeningRelay(acknowledging()))
	}
	requireShares(t, func() { b.publish(1) }, func(i int) int64 { return relays[i].relay.Stats().Claimed })
}
