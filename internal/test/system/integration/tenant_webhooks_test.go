package integration

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// hookFixture is a schema with tenant webhooks, and a server that records their requests.
type hookFixture struct {
	*bundle
	cfg    notifyq.TenantWebhooks
	url    string
	acme   notifyq.WebhookEndpoints
	op     notifyq.Operation
	status atomic.Int32 // of the responses

	mu       sync.Mutex
	requests map[string][]hookRequest // by path
}

type hookRequest struct {
	header http.Header
	body   string
}

func (r hookRequest) signedBy(secret string) bool {
	_, err := notifyq.VerifyWebhook(r.header, []byte(r.body), []string{secret}, time.Hour)
	return err == nil
}

func encryptionKey(letter string) string {
	return base64.StdEncoding.EncodeToString([]byte(strings.Repeat(letter, 32)))
}

func newHookFixture(t *testing.T) *hookFixture {
	h := &hookFixture{bundle: newBundle(t), requests: map[string][]hookRequest{}}
	h.status.Store(http.StatusOK)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		h.mu.Lock()
		h.requests[r.URL.Path] = append(h.requests[r.URL.Path], hookRequest{r.Header, string(body)})
		h.mu.Unlock()
		if r.URL.Path == "/hang" {
			<-r.Context().Done()
		}
		w.Header().Set("Location", "/redirected")
		w.WriteHeader(int(h.status.Load()))
	}))
	t.Cleanup(server.Close)
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}, Timeout: patience})
	require.NoError(t, err)
	t.Cleanup(sender.CloseIdleConnections)
	h.url, h.cfg = server.URL, notifyq.TenantWebhooks{
		EncryptionKeys: []string{encryptionKey("a")}, Sender: sender,
		Relay: notifyq.RelayConfig{PollInterval: poll, MaxAttempts: 2, Retry: notifyq.RetryPolicy{BaseDelay: time.Millisecond}},
	}
	h.client = h.newClient(h.Pool, notifyq.ClientConfig{TenantWebhooks: new(h.cfg)})
	h.acme = h.client.ForTenant("acme").WebhookEndpoints()
	return h
}

// worker starts a worker that shares only the database with the client.
func (h *hookFixture) worker(edit ...func(*notifyq.WorkerConfig)) *runningWorker {
	cfg := h.config(notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		if d.Recipient == "bad@example.test" {
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("rejected"))
		}
		return notifyq.Receipt{}, nil
	}))
	cfg.Client, cfg.TenantWebhooks = nil, new(h.cfg)
	for _, e := range edit {
		e(&cfg)
	}
	return h.start(cfg)
}

func (h *hookFixture) create(tenant, name string, events ...string) (secret string) {
	h.t.Helper()
	settings := notifyq.WebhookSettings{URL: h.url + "/" + name, Events: events}
	_, secret, err := h.client.ForTenant(tenant).WebhookEndpoints().Create(h.t.Context(), name, settings, h.op)
	require.NoError(h.t, err)
	return secret
}

func (h *hookFixture) job(tenant, mailbox string) uuid.UUID {
	return h.schedule(expiring, func(n *notifyq.Notification) { n.Tenant, n.Recipient = tenant, mailbox+"@example.test" })
}

func (h *hookFixture) received(name string) []hookRequest {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.requests["/"+name])
}

func (h *hookFixture) awaitRequests(name string, n int) []hookRequest {
	h.t.Helper()
	require.Eventually(h.t, func() bool { return len(h.received(name)) >= n }, patience, poll)
	return h.received(name)
}

// awaitLog waits until acme's endpoint crm has n deliveries in a state.
func (h *hookFixture) awaitLog(state notifyq.WebhookState, n int) (page []notifyq.WebhookDelivery) {
	h.t.Helper()
	var err error
	require.Eventually(h.t, func() bool {
		page, _, err = h.acme.Deliveries(h.t.Context(), "crm", notifyq.WebhookDeliveryFilter{State: state})
		return err != nil || len(page) == n
	}, patience, poll)
	require.NoError(h.t, err)
	return page
}

// ping sends a test event to acme's endpoint crm and returns the request.
func (h *hookFixture) ping() hookRequest {
	h.t.Helper()
	before := len(h.received("crm"))
	_, err := h.acme.SendTest(h.t.Context(), "crm", h.op)
	require.NoError(h.t, err)
	return h.awaitRequests("crm", before+1)[before]
}

func TestTenantWebhookReceivesOnlyItsTenantsMatchingEvents(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	secret := h.create("acme", "crm")
	h.create("acme", "failures", notifyq.TopicFailed, "notification.dead*")
	h.create("", "default")
	expired, crashed := h.job("acme", "ann"), h.schedule(func(n *notifyq.Notification) { n.Tenant, n.OnAmbiguous = "acme", notifyq.AmbiguousPark })
	h.expire(expired)
	h.hold(crashed)
	h.exec(`update @notification_queue set started_at = now() where id = $1`, crashed)
	h.expireLeases(crashed)
	maintainer := h.worker(func(c *notifyq.WorkerConfig) {
		c.Providers = nil
		c.MaintenanceOnly = true
		c.TenantWebhooks = nil
	})
	h.awaitLog(notifyq.WebhookPending, 2)
	require.NoError(t, maintainer.stop())

	want := []string{expired.String(), crashed.String(), h.job("acme", "bad").String(), h.job("acme", "ann").String()}
	h.worker()
	h.await(h.job("without", "ann"), notifyq.StatusSent)
	for name, jobs := range map[string][]string{"crm": want, "failures": want[:3], "default": {h.job("", "ann").String()}} {
		var got []string
		for _, r := range h.awaitRequests(name, len(jobs)) {
			got = append(got, r.header.Get("X-Webhook-Key"))
			require.Equal(t, name == "crm", r.signedBy(secret))
			require.Contains(t, r.body, `"eventId":"`+r.header.Get("Webhook-Id"))
			require.Contains(t, r.body, `"channel":"EMAIL","idempotencyKey":"key-`)
		}
		require.ElementsMatch(t, jobs, got, name)
	}
	require.Equal(t, 8, h.count("@webhook_deliveries"))
	require.Zero(t, h.count("@outbox_events"), "an earlier release's relay has nothing to claim")
	require.Zero(t, h.count("@tenant_endpoints where position(convert_to($1, 'UTF8') in secret) > 0", secret))
	require.NotContains(t, h.logs.written(), secret)
}

func TestTenantWebhookRelayStartsWithTheFirstEndpoint(t *testing.T) {
	t.Parallel()
	for _, pollOnly := range []bool{false, true} {
		t.Run(fmt.Sprint("PollOnly=", pollOnly), func(t *testing.T) {
			t.Parallel()
			h := newHookFixture(t)
			h.worker(func(c *notifyq.WorkerConfig) { c.PollOnly = pollOnly })
			h.await(h.job("acme", "ann"), notifyq.StatusSent)
			require.NotContains(t, h.logs.written(), "relay.started")
			h.create("acme", "crm", notifyq.TopicFailed)
			require.Equal(t, notifyq.TopicWebhookTest, h.ping().header.Get("X-Webhook-Topic"))
		})
	}
}

func TestTenantWebhooksAndTheOperatorsEndpointAreIndependent(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.create("acme", "hang")
	operator, responses := heldBack()
	h.cfg.Relay.Concurrency, h.cfg.Relay.ShutdownTimeout = 8, time.Millisecond
	w := h.worker(func(c *notifyq.WorkerConfig) {
		c.Publisher = operator
		c.Relay.Topics = "*"
	})
	h.scheduleMany(20, func(n *notifyq.Notification) { n.Tenant = "acme" })
	h.awaitLog(notifyq.WebhookPublished, 20)
	respondAll(t, responses, 20, nil)
	require.Less(t, len(h.received("hang")), 20)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
	require.Equal(t, 20, h.count("@outbox_events where published_at is not null"))
	require.Equal(t, 20, h.count("@webhook_deliveries where num_nonnulls(published_at, parked_at, claim_token) = 0"))
}

func TestTenantWebhookReplaySendsTheSameBodyUntilErasure(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.status.Store(http.StatusTemporaryRedirect)
	h.worker()
	h.job("acme", "Ann") // erased below by another spelling, after the job is deleted
	parked := h.awaitLog(notifyq.WebhookParked, 1)[0]
	require.Equal(t, notifyq.ParkedExhausted, parked.ParkedReason)
	require.Contains(t, parked.LastError, "307")
	require.Empty(t, h.received("redirected"))

	h.status.Store(http.StatusOK)
	h.exec(`with o as (delete from @notification_outcomes) delete from @notifications`)
	for _, eraser := range []string{"other", "acme"} {
		_, err := h.client.ForTenant(eraser).EraseRecipient(t.Context(), "ann@example.test")
		require.NoError(t, err)
		n, _, err := h.acme.Replay(t.Context(), "crm", notifyq.WebhookDeliveryFilter{EventID: parked.EventID}, h.op)
		require.NoError(t, err)
		require.Equal(t, 1, n)
		h.awaitLog(notifyq.WebhookPublished, 1)
	}
	got := h.received("crm")
	require.Len(t, got, 4)
	require.Equal(t, got[0].body, got[2].body)
	require.NotContains(t, got[3].body, "idempotencyKey")

	h.exec(`update @webhook_deliveries set published_at = now() - interval '31 days'`)
	h.ping()
	h.worker()
	h.logs.await(t, "housekeeping.pruned")
	require.Equal(t, notifyq.TopicWebhookTest, h.awaitLog("", 1)[0].Topic)
}

func TestTenantWebhookKeepsEventsWhileDisabled(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.status.Store(http.StatusGone)
	h.worker()
	for n := 1; n <= 2; n++ {
		h.job("acme", "ann")
		require.Equal(t, notifyq.ParkedDisabled, h.awaitLog(notifyq.WebhookParked, n)[0].ParkedReason)
	}
	h.status.Store(http.StatusOK)
	e, err := h.acme.Update(t.Context(), "crm", notifyq.WebhookSettings{URL: h.url + "/moved"}, h.op)
	require.NoError(t, err)
	require.Equal(t, "gone", e.Reason)
	for _, published := range []int{2, 3} {
		_, _, err = h.acme.Enable(t.Context(), e.ID, h.op)
		require.NoError(t, err)
		h.awaitLog(notifyq.WebhookPublished, published)
		_, err = h.acme.Disable(t.Context(), "crm", h.op)
		require.NoError(t, err)
		h.job("acme", "ann")
		h.awaitLog(notifyq.WebhookParked, 1)
		require.Len(t, h.received("moved"), published)
	}
	require.Len(t, h.received("crm"), 1)
	require.ErrorIs(t, h.client.ForTenant("other").WebhookEndpoints().Delete(t.Context(), e.ID, h.op), notifyq.ErrNotFound)
	require.NoError(t, h.acme.Delete(t.Context(), "crm", h.op))
	require.Zero(t, h.count("@webhook_deliveries"))
	require.Equal(t, 7, h.count("@operations where tenant = 'acme' and tenant_endpoint = 'crm'"))
}

func TestTenantWebhookDeliveriesOfCrashedRelaysAndDeletedEndpoints(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	for _, name := range []string{"crm", "deleted"} {
		h.create("acme", name)
		_, err := h.acme.SendTest(t.Context(), name, h.op)
		require.NoError(t, err)
	}
	h.exec(`update @webhook_deliveries set claim_token = id, locked_by = 'crashed', topic = 'invoice.paid'`) // a test gets no second attempt
	h.exec(`delete from @tenant_endpoints where name = 'deleted'`)
	h.create("acme", "deleted")
	h.worker()
	require.Equal(t, 1, h.awaitLog(notifyq.WebhookPublished, 1)[0].Failures)
	require.Eventually(t, func() bool { return h.count("@webhook_deliveries") == 1 }, patience, poll)
	require.Empty(t, h.received("deleted"))
}

func TestTenantWebhookSecretsSurviveRetiringAnEncryptionKey(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	first := h.create("acme", "crm")
	second, err := h.acme.RotateSecret(t.Context(), "crm", time.Hour, h.op)
	require.NoError(t, err)
	h.cfg.EncryptionKeys = []string{encryptionKey("b"), encryptionKey("a")}
	w := h.worker()
	h.logs.await(t, "webhook.secrets_reencrypted")
	require.NoError(t, w.stop())

	h.cfg.EncryptionKeys = []string{encryptionKey("b")}
	h.worker()
	r := h.ping()
	require.True(t, r.signedBy(first) && r.signedBy(second))
	h.exec(`update @tenant_endpoints set previous_until = now()`)
	r = h.ping()
	require.True(t, !r.signedBy(first) && r.signedBy(second))

	_, err = h.acme.RotateSecret(t.Context(), "crm", 0, h.op) // the client still has the retired key
	require.NoError(t, err)
	h.job("acme", "ann")
	h.logs.await(t, "webhook.secret_unreadable")
}

func TestTenantWebhookWorkerWithTheWrongKeyUsesNoAttempt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.job("acme", "ann")
	w := h.worker(func(c *notifyq.WorkerConfig) {
		c.TenantWebhooks.EncryptionKeys = []string{encryptionKey("b"), encryptionKey("c")}
	})
	require.EqualValues(t, 1, h.logs.await(t, "webhook.secrets_reencrypted").attrs["unreadable"])
	h.logs.await(t, "webhook.secret_unreadable")
	require.NoError(t, w.stop())
	waiting := h.awaitLog(notifyq.WebhookPending, 1)[0]
	require.Zero(t, waiting.Failures)
	require.Contains(t, waiting.LastError, "encryption key")
	require.Zero(t, h.count("@tenant_endpoints where failures > 0"))
	problem := h.health(h.client, "critical no_worker", "warning secret_unreadable").Problems[1]
	require.Equal(t, []string{"acme", "crm"}, []string{problem.Tenant, problem.Endpoint})
	h.health(h.client.ForTenant("acme"), "warning secret_unreadable")
	h.health(h.client.ForTenant("other"))

	h.exec(`update @webhook_deliveries set next_attempt_at = now() + interval '1 hour'`) // a worker that starts does not wait
	h.worker()
	h.awaitLog(notifyq.WebhookPublished, 1)
	h.awaitProblems("")
}

func TestTenantWebhookNeverReceivesApplicationEvents(t *testing.T) {
	t.Parallel()
	h, p := newHookFixture(t), &notifyqtest.Publisher{}
	h.create("acme", "crm")
	require.NoError(t, pgx.BeginFunc(t.Context(), h.Pool, func(tx pgx.Tx) error {
		publish := func(c *notifyq.Client, tenant string) error {
			_, err := c.PublishTx(t.Context(), tx, notifyq.Event{Topic: "order.paid", Tenant: tenant, Body: []byte(`{"a":1}`)})
			return err
		}
		require.ErrorIs(t, publish(h.client.ForTenant("other"), "acme"), notifyq.ErrInvalid)
		require.ErrorIs(t, publish(h.client, "a\x00"), notifyq.ErrInvalid)
		return errors.Join(publish(h.client, "acme"), publish(h.client.ForTenant("acme"), ""))
	}))
	h.relay(p, func(cfg *notifyq.RelayConfig) { cfg.EventDetails = true })
	require.Eventually(t, func() bool { return len(p.Events()) == 2 }, patience, poll)
	for _, e := range p.Events() {
		require.Equal(t, []string{"acme", `{"a":1}`}, []string{e.Tenant, string(e.Body)})
	}
	require.Zero(t, h.count("@webhook_deliveries"))
}

func TestTenantWebhookWorkerAppliesItsOwnAllowList(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	var err error
	h.cfg.Sender, err = webhook.NewSender(webhook.SenderConfig{})
	require.NoError(t, err)
	h.worker()
	h.job("acme", "ann")
	require.Contains(t, h.awaitLog(notifyq.WebhookParked, 1)[0].LastError, "public internet, or to a private range that is allowed")
	require.Empty(t, h.received("crm"))
}

func TestTenantWebhookReceivesReportsAndItsOwnSuppressions(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.create("", "default")
	id := h.job("acme", "ann")
	h.end(notifyq.StatusDeadLettered, notifyq.ReasonAmbiguous, id)
	h.exec(`delete from @notification_attempts`)
	h.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
		values ($1, 0, 1, now(), now(), 'ambiguous', 'w')`, id)
	_, err := h.client.RecordReports(t.Context(), []notifyq.Report{
		{Kind: notifyq.ReportComplained, Provider: "ses", JobID: id, Address: "ann@example.test"},
		{Kind: notifyq.ReportComplained, Provider: "ses", Channel: notifyq.ChannelEmail, Address: "unknown@example.test"},
	})
	require.NoError(t, err)
	require.Equal(t, []string{"notification.complained", notifyq.TopicSent, notifyq.TopicSuppressionAdded},
		one[[]string](h.bundle, `select array_agg(topic order by topic) from @webhook_deliveries`))
	h.worker()
	h.awaitLog(notifyq.WebhookPublished, 3)
	for _, r := range h.received("crm") {
		require.Contains(t, r.body, `"tenant":"acme"`)
	}
	_, err = h.client.EraseRecipient(t.Context(), "ann@example.test")
	require.NoError(t, err)
	require.Zero(t, h.count(`@webhook_deliveries where recipient_key is not null or position('ann' in body) > 0`))
}

func TestTenantWebhookProblemsAreReportedToTheirOwners(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	acme := h.client.ForTenant("acme")
	h.worker(func(c *notifyq.WorkerConfig) { c.TenantWebhooks = nil })
	require.Eventually(t, func() bool { return h.count("@workers") == 1 }, patience, poll)
	h.create("acme", "crm")
	_, err := h.acme.SendTest(t.Context(), "crm", h.op)
	require.NoError(t, err)
	h.exec(`update @tenant_endpoints set failures = 3, failing_since = now()`)
	h.health(acme, "warning events_failing")
	h.exec(`update @tenant_endpoints set disabled_at = now(), reason = 'gone'`)
	require.Equal(t, "notifyq webhooks enable crm", h.health(acme, "warning endpoint_disabled").Problems[0].Command)
	h.health(h.client.ForTenant("other"))
	h.health(h.client)

	h.exec(`update @tenant_endpoints set reason = 'manual'`)
	h.exec(`update @webhook_deliveries set next_attempt_at = now() - interval '3 minutes'`)
	h.health(acme)
	require.Contains(t, h.health(h.client, "warning events_lagging").Problems[0].Do, "ENCRYPTION_KEYS")
	stats, err := h.client.Stats(t.Context())
	require.NoError(t, err)
	require.Greater(t, stats.Outbox.OldestDue, 2*time.Minute)
}

func TestEndpointsAndTheirDeliveryLogHaveUTCTimes(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)

	created, _, err := h.acme.Create(t.Context(), "crm", notifyq.WebhookSettings{URL: h.url + "/crm"}, h.op)
	require.NoError(t, err)
	require.Same(t, time.UTC, created.CreatedAt.Location())

	_, err = h.acme.SendTest(t.Context(), "crm", h.op)
	require.NoError(t, err)
	require.Same(t, time.UTC, h.awaitLog(notifyq.WebhookPending, 1)[0].CreatedAt.Location())

	disabled, err := h.acme.Disable(t.Context(), "crm", h.op)
	require.NoError(t, err)
	require.NotZero(t, disabled.DisabledAt)
	require.Same(t, time.UTC, disabled.DisabledAt.Location())
}
