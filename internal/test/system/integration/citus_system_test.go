package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// These tests disrupt the whole cluster, so they do not run in parallel.

func TestSystemCitusNodeDownAffectsOnlyItsSchemas(t *testing.T) {
	nodes := citusNodes(t)
	control := os.Getenv("NOTIFYQ_TEST_CITUS_CONTROL")
	if control == "" {
		t.Skip("NOTIFYQ_TEST_CITUS_CONTROL is not set")
	}
	run := func(action, node string) {
		out, err := exec.CommandContext(context.WithoutCancel(t.Context()), control, action, node).CombinedOutput()
		require.NoError(t, err, "%s %s: %s", action, node, out)
	}
	shards := make([]*citusShard, len(nodes))
	for i, node := range nodes {
		shards[i] = newCitusShard(t, node)
	}
	outage := func(down int) {
		victim := shards[down]
		stop := victim.start()
		defer stop()
		victim.await(victim.schedule(), notifyq.StatusSent)
		var others []func()
		for _, s := range shards {
			if s != victim {
				stop := s.start()
				others = append(others, func() {
					s.exercise(s.scheduleInTransactions()...)
					stop()
					s.requireNoErrors()
				})
			}
		}
		run("stop", nodes[down])
		defer run("start", nodes[down])
		_, err := victim.client.Schedule(t.Context(), email(rand.Text()))
		require.Error(t, err, "the node is down")
		for _, check := range others {
			check()
		}
	}
	for round := range 3 * len(nodes) {
		outage(round % len(nodes))
		for _, s := range shards {
			s.Reconnect()
		}
		shards[0].exec(`select recover_prepared_transactions()`) // Citus does this once a minute
	}
	for _, s := range shards {
		s.requireDeliveredOnce()
	}
}

func TestSystemCitusSchemaMovesUnderLoad(t *testing.T) {
	nodes := citusNodes(t)
	s := newCitusShard(t, nodes[0])
	stop := s.start()
	for _, node := range slices.Backward(nodes) {
		moved := make(chan error, 1)
		go func() { moved <- s.move(node) }()
		for len(moved) == 0 {
			s.exercise()
		}
		require.NoError(t, <-moved)
		require.Equal(t, node, s.Node(t))
	}
	s.exercise(s.scheduleInTransactions()...)
	stop()
	s.requireNoErrors("CIINF") // workers log and retry a statement that was running at the switchover
	s.requireDeliveredOnce()
}

func citusNodes(t *testing.T) []string {
	t.Helper()
	dbtest.NeedCitus(t)
	nodes := one[[]string](newBundle(t), `select array_agg(node_name || ':' || node_port order by node_name, node_port)
		from citus_get_active_worker_nodes()`)
	require.GreaterOrEqual(t, len(nodes), 2, "the cluster needs two nodes")
	return nodes
}

// citusShard is a distributed schema with workers, relays and a steady stream of jobs.
type citusShard struct {
	*hookFixture
	provider *courier
	accepted []uuid.UUID // from the stream
	failures []error     // of the stream, since start
}

func newCitusShard(t *testing.T, node string) *citusShard {
	s := &citusShard{hookFixture: newHookFixture(t)}
	if s.Node(t) != node {
		require.NoError(t, s.move(node))
	}
	s.provider = newCourier(func(_ context.Context, d notifyq.Delivery) error {
		<-s.provider.started
		switch {
		case strings.HasPrefix(d.Recipient, "refused"):
			return notifyq.Permanent(errNo)
		case strings.HasPrefix(d.Recipient, "flaky") && d.Attempt == 1:
			return errNo
		}
		return nil
	})
	s.setNews(newsPerHour(1, true))
	s.create("acme", "crm")
	require.NoError(t, s.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{
		RatePerSecond: 1000, Backlog: 100_000, Quotas: map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Daily: 100_000}},
	}, operator))
	return s
}

func (s *citusShard) move(node string) error {
	host, port, err := net.SplitHostPort(node)
	if err == nil {
		_, err = s.Pool.Exec(s.t.Context(), `select citus_schema_move($1::text::regnamespace, $2, $3::text::int)`, s.Schema, host, port)
	}
	return err
}

// start runs the stream and two workers, with an empty log. One worker takes handoffs, and the other has a rate limit.
func (s *citusShard) start() (stop func()) {
	s.logs, s.failures = newLogBook(), nil
	cfg := s.config(s.provider)
	cfg.PollInterval, cfg.RecoveryInterval = 250*time.Millisecond, time.Second
	cfg.Retention = time.Hour
	cfg.EventRetention = time.Hour
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	cfg.TenantWebhooks = new(s.cfg)
	cfg.TenantWebhooks.Relay.PollInterval = cfg.PollInterval
	local := s.bundle.start(cfg)
	cfg.Client, cfg.RateLimits = nil, []notifyq.RateLimit{{Max: 10_000, Window: time.Second}}
	limited := s.bundle.start(cfg)

	streaming, cancel := context.WithCancel(s.t.Context())
	var stream sync.WaitGroup
	stream.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); streaming.Err() == nil; <-tick {
			if job, err := s.client.Schedule(s.t.Context(), email(rand.Text())); err != nil {
				s.failures = append(s.failures, err)
			} else {
				s.accepted = append(s.accepted, job.ID)
			}
		}
	})
	s.t.Cleanup(stream.Wait)
	return func() {
		cancel()
		stream.Wait()
		require.NoError(s.t, errors.Join(local.stop(), limited.stop()))
	}
}

// exercise takes jobs of every kind to their final states, and waits until the given jobs are sent.
func (s *citusShard) exercise(sent ...uuid.UUID) {
	t := s.t
	ctx := s.t.Context()
	run := strings.ToLower(rand.Text())
	address := func(mailbox string) string { return mailbox + "-" + run + "@example.test" }
	job := func(mailbox string, edit ...func(*notifyq.Notification)) uuid.UUID {
		return s.schedule(append(edit, func(n *notifyq.Notification) { n.Tenant, n.Recipient = "acme", address(mailbox) })...)
	}
	hooks := len(s.received("crm"))
	replaced := job("replaced", func(n *notifyq.Notification) { n.Group, n.Delay = run, time.Hour })
	item := job("digest", func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Second} })
	primary := job("refused", func(n *notifyq.Notification) {
		n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelEmail, Recipient: address("fallback"), Payload: n.Payload}
	})
	bounced, refused := job("bounced"), job("refused-twice")
	sent = append(sent, bounced, s.bundle.job(primary).FallbackID, job("flaky"), job("news", asNews), job("once", parked),
		job("replacement", func(n *notifyq.Notification) { n.Group, n.Replace = run, true }),
		job("sensitive", func(n *notifyq.Notification) { n.Sensitive = true }),
		job("large", func(n *notifyq.Notification) { n.Payload = fmt.Appendf(nil, "%q", strings.Repeat(run, 4000)) }))
	for _, id := range sent {
		s.await(id, notifyq.StatusSent)
	}
	s.await(replaced, notifyq.StatusCancelled)
	s.await(s.await(item, notifyq.StatusCancelled).DigestID, notifyq.StatusSent)

	s.await(refused, notifyq.StatusFailed)
	_, err := s.client.Redrive(ctx, refused, operator)
	require.NoError(t, err)
	_, err = s.client.RecordReports(ctx, []notifyq.Report{{Provider: "test", EventID: run, Kind: notifyq.ReportBounced, JobID: bounced}})
	require.NoError(t, err)
	s.awaitJob(job("bounced"), func(j notifyq.Job) bool { return j.Reason == notifyq.ReasonSuppressed })
	s.awaitPublished(s.publish(1)...)
	s.awaitRequests("crm", hooks+1)

	calls := everyCall(s.client, bounced)
	for _, name := range []string{"Get", "List", "Explain", "Reveal", "Health", "Stats", "Workers", "Outcomes", "Failures"} {
		require.NoError(t, calls[name](ctx), name)
	}
	_, err = s.client.EraseRecipient(ctx, address("large"))
	require.NoError(t, err)
}

// scheduleInTransactions schedules and replays a job through each transactional interface. Each client is new, so that it
// has yet to detect Citus.
func (s *citusShard) scheduleInTransactions() (ids []uuid.UUID) {
	t := s.t
	ctx := s.t.Context()
	key := rand.Text()
	db := stdlib.OpenDBFromPool(s.Pool)
	defer func() { require.NoError(t, db.Close()) }()
	for range 2 {
		s.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
			job, err := s.newClient(s.Pool, notifyq.ClientConfig{}).ScheduleTx(ctx, tx, email(key+"pgx"))
			require.NoError(t, err)
			ids = append(ids, job.ID)
		})
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		job, err := s.newClient(s.Pool, notifyq.ClientConfig{}).ScheduleSQLTx(ctx, tx, email(key+"sql"))
		require.NoError(t, errors.Join(err, tx.Commit()))
		ids = append(ids, job.ID,
			one[uuid.UUID](s.bundle, `select id from @schedule($1, $2, 'EMAIL', '{}', tenant => 'acme')`, key, "u@example.test"),
			one[uuid.UUID](s.bundle, `select id from @schedule_json($1)`, fmt.Sprintf(
				`{"idempotencyKey": %q, "group": %[1]q, "replace": true, "recipient": "u@example.test", "channel": "EMAIL", "payload": {}}`, key)))
	}
	require.Equal(t, ids[:len(ids)/2], ids[len(ids)/2:])
	return ids
}

func (s *citusShard) requireNoErrors(except ...string) {
	require.Empty(s.t, s.failures)
	for line := range strings.Lines(s.logs.written()) {
		if !slices.ContainsFunc(except, func(code string) bool { return strings.Contains(line, code) }) {
			require.NotContains(s.t, line, "database")
		}
	}
}

// requireDeliveredOnce checks every job that the stream had scheduled.
func (s *citusShard) requireDeliveredOnce() {
	accepted := s.accepted
	defer s.start()()
	require.Eventually(s.t, func() bool { return s.count(`@notification_queue where id = any($1)`, accepted) == 0 }, patience, poll)
	times := s.provider.times()
	for _, id := range accepted {
		require.Equal(s.t, 1, times[id], "deliveries of %s", id)
	}
	s.t.Logf("%d streamed jobs were delivered once each; %d jobs in total", len(accepted), len(times))
}
