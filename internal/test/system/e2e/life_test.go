package e2e_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// With one API and three workers, each notification is delivered once and reported once.
func TestSystemNotificationsAreDeliveredOnceAndReported(t *testing.T) {
	begin(t)
	gateway, receiver := newGateway(t), newReceiver(t)
	s := assemble(t, 3, append(gateway.settings(), receiver.settings()...)...)
	c := s.as(shop)

	first := c.post("/notifications", notification("ann", `"priority":"HIGH"`)).want(http.StatusCreated)
	asked := first.job()
	require.Equal(t, "/notifications/"+asked.ID, first.header.Get("Location"))
	require.Empty(t, first.header.Get("Idempotent-Replayed"))
	again := c.post("/notifications", `{"channel":"EMAIL","payload":{"text":"hello"},"recipient":"ann","priority":"HIGH",`+
		`"idempotencyKey":"ann"}`).want(http.StatusOK)
	require.Equal(t, "true", again.header.Get("Idempotent-Replayed"))
	require.Equal(t, asked.ID, again.job().ID, "the order of members is no difference")
	c.post("/notifications", notification("ann", `"priority":"LOW"`)).refused(http.StatusConflict, "idempotency_key_reused")

	sent := c.ends(asked.ID, "SENT")
	require.Equal(t, 1, sent.AttemptCount)
	require.Equal(t, "gw-"+asked.ID, *sent.ProviderID)
	require.NotNil(t, sent.SentAt)
	require.Equal(t, [4]string{"shop", "ann", "EMAIL", "HIGH"}, [4]string{sent.Tenant, sent.Recipient, sent.Channel, sent.Priority})
	calls := gateway.seen("ann")
	require.Len(t, calls, 1)
	require.Equal(t, asked.ID, calls[0].DeliveryKey)
	require.JSONEq(t, `{"text":"hello"}`, string(calls[0].Payload))
	reported := receiver.awaits(asked.ID, 1)[0]
	require.Equal(t, "SENT", reported.Status)
	require.Equal(t, 1, reported.AttemptCount)
	require.WithinDuration(t, *sent.SentAt, reported.Timestamp, time.Second)

	gateway.plan("refused", http.StatusUnprocessableEntity)
	failed := c.ends(c.schedule("refused").ID, "FAILED")
	require.Equal(t, 1, failed.AttemptCount)
	require.Contains(t, *failed.LastError, "422")
	require.Equal(t, "FAILED", receiver.awaits(failed.ID, 1)[0].Status)

	var stored page
	c.get("/notifications?idempotencyKey=ann").want(http.StatusOK).into(&stored)
	require.Equal(t, asked.ID, stored.Items[0].ID)
	until(t, "the metrics count them", func() bool {
		text := s.as(owner).get("/metrics", "Accept", "application/json").want(http.StatusOK).body
		return strings.Contains(text, `"sent":1,"failed":1,`) && strings.Contains(text, `"delivered":2`)
	})
}

type result struct {
	ID       string
	Replayed bool
	Error    *struct {
		Code   string
		Errors []struct{ Field, Rule string }
	}
}

func (c *caller) batch(body string) []result {
	c.t.Helper()
	var list struct{ Results []result }
	c.post("/notifications/batch", body).want(http.StatusOK).into(&list)
	return list.Results
}
