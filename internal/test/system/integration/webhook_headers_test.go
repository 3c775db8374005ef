package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestFailingHeadersHookUsesNoAttemptAndShowsOnlyToTheOperator(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.job("acme", "ann")
	w := h.worker(func(c *notifyq.WorkerConfig) {
		c.TenantWebhooks.Relay.MaxAttempts = 1
		c.TenantWebhooks.Headers = func(context.Context, notifyq.WebhookMessage) (map[string]string, error) {
			return nil, errors.New("the vault is sealed")
		}
	})
	require.Equal(t, "the vault is sealed", h.logs.await(t, "webhook.headers_failed").attrs["error"])
	require.NoError(t, w.stop())

	waiting := h.awaitLog(notifyq.WebhookPending, 1)[0]
	require.Zero(t, waiting.Failures)
	require.Empty(t, waiting.Attempts)
	require.Empty(t, h.received("crm"))
	require.Zero(t, h.count("@tenant_endpoints where failures > 0"))

	problem := h.health(h.client, "critical no_worker", "warning headers_failing").Problems[1]
	require.Contains(t, problem.Do, "webhook.headers_failed")

	seenByTenant := fmt.Sprint(waiting, h.health(h.client.ForTenant("acme"), "warning headers_failing"))
	require.NotContains(t, seenByTenant, "vault")
	require.NotContains(t, seenByTenant, "TenantWebhooks")
	h.health(h.client.ForTenant("other"))

	h.exec(`update @webhook_deliveries set next_attempt_at = now() + interval '1 hour'`) // a worker that starts does not wait
	h.worker()
	h.awaitLog(notifyq.WebhookPublished, 1)
	h.awaitProblems("")
}

func TestHealthReportsAWorkerWithoutTheHeadersHook(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.worker()
	h.worker(func(c *notifyq.WorkerConfig) {
		c.TenantWebhooks.Headers = func(context.Context, notifyq.WebhookMessage) (map[string]string, error) { return nil, nil }
	})
	h.awaitProblems(`TENANT_WEBHOOK_HEADERS .* differs between processes: set on worker .*; not set on worker .*`)
}
