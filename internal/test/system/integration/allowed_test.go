package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func (b *bundle) requireNotAllowed(id uuid.UUID) {
	b.t.Helper()
	job := b.awaitJob(id, func(j notifyq.Job) bool { return j.Status == notifyq.StatusFailed || j.Status == notifyq.StatusSent })
	require.Equal(b.t, notifyq.ReasonNotAllowed, job.Reason)
	require.Zero(b.t, job.AttemptCount)
}

func toCustomer(n *notifyq.Notification) { n.Recipient = "ann@customer.test" }

func TestAllowedRecipientsApplyToTheFinalMessage(t *testing.T) {
	t.Parallel()
	const copied = `{"bcc":"ben@customer.test"}`
	b := newBundle(t)
	b.meter(0, notifyq.Quota{Daily: 1})
	cfg := b.resolving(func(target *notifyq.Target) { target.Recipient = target.User })
	cfg.AllowedRecipients = []string{"@example.test"}
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		if payload := map[string]string{"add": copied, "remove": `{}`}[d.Group]; payload != "" {
			d.Payload = []byte(payload)
		}
		return nil
	}
	b.start(cfg)
	for _, edit := range []func(*notifyq.Notification){
		toCustomer,
		func(n *notifyq.Notification) { n.Payload = []byte(copied) },
		func(n *notifyq.Notification) { n.Group = "add" },
		func(n *notifyq.Notification) { n.Group, n.User = "add", n.Recipient },
		func(n *notifyq.Notification) { n.User = "moved@customer.test" },
		func(n *notifyq.Notification) {
			n.Payload = fmt.Appendf(nil, `{"text":%q,"cc":"ben@customer.test"}`, strings.Repeat("a", 100_000))
		},
	} {
		b.requireNotAllowed(b.schedule(ownedBy("acme"), mailbox("qa"), edit))
	}
	// The refusals used neither the quota nor the recipient's limit.
	b.await(b.schedule(ownedBy("acme"), mailbox("qa")), notifyq.StatusSent)
	b.await(b.schedule(mailbox("dev"), func(n *notifyq.Notification) { n.Group, n.Payload = "remove", []byte(copied) }), notifyq.StatusSent)
	b.await(b.schedule(toCustomer, func(n *notifyq.Notification) { n.User = "moved@example.test" }), notifyq.StatusSent)
	b.requireQuotaUsed(1, 1)
	require.Zero(t, b.count("@suppressions")+b.count("@holds")+b.count("@notification_attempts"))
	b.awaitProblems("The list of allowed recipients refused 6 EMAIL jobs in the last hour.")
}

func TestAllowedRecipientsRefuseHandoffsUntilARedrive(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.requestConfig()
	cfg.RecordEvents, cfg.AllowedRecipientsByChannel = true, map[notifyq.Channel][]string{"EMAIL": {"@example.test"}}
	w := b.startIdle(cfg)
	id := b.schedule(toCustomer)
	b.requireNotAllowed(id)
	b.requireOutcomes(id, "failed/not_allowed")
	require.Equal(t, 1, b.count("@outbox_events where job_id = $1 and status = 3", id))
	_, cause := b.causes(id, notifyqtype.CauseFailed)
	require.Contains(t, cause.Text, "allowed recipients")

	primary, fallback := b.scheduleWithFallback(toCustomer)
	b.requireNotAllowed(primary)
	b.await(fallback, notifyq.StatusSent)

	require.NoError(t, w.stop())
	_, err := b.client.Redrive(t.Context(), id, operator)
	require.NoError(t, err)
	b.start(b.requestConfig())
	b.requireOutcomes(id, "failed/not_allowed", "sent/")
}

func TestAllowedRecipientsLimitCountriesAndSpareThePrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.fallbackConfig(nil)
	cfg.AllowedRecipientsByChannel = map[notifyq.Channel][]string{"SMS": {"+33"}}
	cfg.Client = b.newClient(b.Pool, notifyq.ClientConfig{Recipients: map[notifyq.Channel]func(string) (string, error){
		"SMS": func(number string) (string, error) {
			if national, ok := strings.CutPrefix(number, "0"); ok {
				return "+33" + national, nil
			}
			return "", errNo
		},
	}})
	sms := func(number string) uuid.UUID {
		return b.schedule(func(n *notifyq.Notification) { n.Channel, n.Recipient = "SMS", number })
	}
	primary, fallback := b.scheduleWithFallback()
	b.reachDeadline(fallback)
	b.start(cfg)
	b.await(sms("0639980001"), notifyq.StatusSent)
	b.requireNotAllowed(sms("3305550101"))
	b.requireNotAllowed(fallback)
	b.start(b.config(accepting()))
	b.await(primary, notifyq.StatusSent)
}

func TestAllowedRecipientsHoldBackTenantsWebhooks(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	_, err := h.acme.SendTest(t.Context(), "crm", h.op)
	require.NoError(t, err)
	for _, list := range [][]string{{"@example.test", "+1"}, {"+1", "@EXAMPLE.test"}} {
		h.worker(func(cfg *notifyq.WorkerConfig) { cfg.AllowedRecipients = list })
	}
	h.await(h.job("acme", "qa"), notifyq.StatusSent)
	require.Eventually(t, func() bool { return h.count("@workers") == 2 }, patience, poll)
	h.awaitProblems("Deliveries to tenants' webhook endpoints are held back.*")
	require.Empty(t, h.received("crm"))

	h.worker(func(cfg *notifyq.WorkerConfig) {
		cfg.AllowedRecipientsByChannel = map[notifyq.Channel][]string{"EMAIL": {"@other.test"}}
	})
	h.awaitRequests("crm", 2)
	h.awaitProblems("ALLOWED_RECIPIENTS .* differs .*\nPROVIDER_EMAIL_ALLOWED_RECIPIENTS .* differs .*")
}

func TestAllowedRecipientsThatLimitNothingAreInvalid(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, lists := range []map[notifyq.Channel][]string{nil, {"email": {"a"}}, {"": {"a"}}, {"EMAIL": nil}, {"EMAIL": {"!+1"}}} {
		cfg := b.config(accepting())
		cfg.AllowedRecipientsByChannel = lists
		if lists == nil {
			cfg.AllowedRecipients = []string{}
		}
		_, err := notifyq.NewWorker(b.Pool, cfg)
		require.ErrorContains(t, err, "AllowedRecipients")
	}
}
