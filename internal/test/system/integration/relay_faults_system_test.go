package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// The relay as a process, started by the test below.
func TestSystemRelayProcess(t *testing.T) {
	receiver := os.Getenv("NOTIFYQ_TEST_RELAY_RECEIVER")
	if receiver == "" {
		t.Skip("runs as a process of another test")
	}
	pool := openPool(t, os.Getenv("NOTIFYQ_TEST_RELAY_DATABASE"))
	r, err := notifyq.NewRelay(pool, dbtest.WithMargins(notifyq.RelayConfig{
		Publisher: poster(receiver), Topics: "*", Schema: os.Getenv("NOTIFYQ_TEST_RELAY_SCHEMA"), Logger: slog.New(slog.DiscardHandler),
		Timeout: 400 * time.Millisecond, Lease: time.Second, PollInterval: 20 * time.Millisecond, Concurrency: 50,
		Retry: notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond},
	}))
	require.NoError(t, err)
	require.NoError(t, r.Run(t.Context()))
}

// poster sends events to a URL as JSON.
type poster string

func (p poster) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	body, err := json.Marshal(e)
	if err != nil {
		return nil, notifyq.Permanent(err)
	}
	return waiting(func(context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, string(p), bytes.NewReader(body))
		if err != nil {
			return notifyq.Permanent(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
		return err
	}), nil
}

// inbox counts what it receives, by id.
type inbox struct {
	mu     sync.Mutex
	bodies map[uuid.UUID]string
	times  map[uuid.UUID]int
	total  int
	grown  chan struct{} // one slot
}

func (in *inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var e notifyq.Event
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	in.mu.Lock()
	in.bodies[e.ID] = string(e.Body)
	in.times[e.ID]++
	in.total++
	in.mu.Unlock()
	select {
	case in.grown <- struct{}{}:
	default:
	}
}

func (in *inbox) counts() (distinct, total int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.times), in.total
}

// waitFor waits for the given number of events, in total or distinct.
func (in *inbox) waitFor(t *testing.T, total, distinct int) {
	t.Helper()
	for deadline := time.After(patience); ; {
		if d, n := in.counts(); n >= total || d >= distinct {
			return
		}
		select {
		case <-in.grown:
		case <-deadline:
			t.Fatal("not all events come in")
		}
	}
}

// Killing a relay loses nothing. Unrecorded events are sent again with the same IDs.
func TestSystemKilledRelaysLoseNoEvent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const n = 3000
	b.exec(`insert into @outbox_events (id, topic, key, body)
		select gen_random_uuid(), 'order.paid', 'k', convert_to('body-' || i, 'UTF8') from generate_series(1, $1::int) i`, n)
	in := &inbox{bodies: map[uuid.UUID]string{}, times: map[uuid.UUID]int{}, grown: make(chan struct{}, 1)}
	server := httptest.NewServer(in)
	t.Cleanup(server.Close)
	kills := 0
	for {
		distinct, total := in.counts()
		if distinct == n {
			break
		}
		relay := b.relayProcess(server.URL)
		in.waitFor(t, total+250, n)
		if distinct, _ = in.counts(); distinct == n {
			require.Eventually(t, func() bool {
				return one[int](b, `select count(*)::int from @outbox_events where published_at is null`) == 0
			}, patience, poll)
		}
		require.NoError(t, relay.Process.Signal(syscall.SIGKILL))
		_ = relay.Wait()
		kills++
		require.Less(t, kills, 100)
	}
	require.GreaterOrEqual(t, kills, 8)
	b.relay(poster(server.URL)) // resends what the last relay had delivered but not recorded
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*)::int from @outbox_events where published_at is null`) == 0
	}, patience, poll)
	var ids []uuid.UUID
	var bodies []string
	for id, body := range in.bodies {
		ids, bodies = append(ids, id), append(bodies, body)
	}
	require.Equal(t, n, b.count(`@outbox_events join unnest($1::uuid[], $2::text[]) sent (id, body) using (id)
		where outbox_events.body = convert_to(sent.body, 'UTF8')`, ids, bodies))
	_, total := in.counts()
	t.Logf("%d kills, %d repetitions", kills, total-n)
}

func (b *bundle) relayProcess(receiver string) *exec.Cmd {
	b.t.Helper()
	cmd := exec.CommandContext(b.t.Context(), os.Args[0], "-test.run=^TestSystemRelayProcess$")
	cmd.Env = append(os.Environ(), "NOTIFYQ_TEST_DATABASE_URL="+b.URL, "NOTIFYQ_TEST_RELAY_DATABASE="+b.URL,
		"NOTIFYQ_TEST_RELAY_SCHEMA="+b.Schema, "NOTIFYQ_TEST_RELAY_RECEIVER="+receiver)
	require.NoError(b.t, cmd.Start())
	b.t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd
}

// A relay keeps acknowledgements received during a database outage and records them afterwards.
func TestSystemRelaySurvivesDatabaseRestart(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	ids := b.publish(5)
	server.Stop(t)
	p, results := heldBack()
	b.relay(p)
	b.logs.await(t, "relay.database_away")
	server.Restart(t)
	for range ids {
		b.next(p)
	}
	server.Crash(t)
	respondAll(t, results, 5, nil)
	b.logs.await(t, "relay.record_failed")
	b.logs.await(t, "relay.poll_failed")
	server.Restart(t)
	b.awaitPublished(ids...)
	require.Equal(t, 5, p.count(), "nothing is sent again")
	require.Equal(t, 0, one[int](b, `select max(failure_count) from @outbox_events`))
	b.logs.await(t, "relay.record_recovered")
	more := b.publish(1)
	b.next(p)
	respondAll(t, results, 1, nil)
	b.awaitPublished(more...)
}
