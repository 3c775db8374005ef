package integration

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// serve creates acme's endpoint crm on a server of its own.
func (h *hookFixture) serve(handler http.HandlerFunc) {
	h.t.Helper()
	server := httptest.NewServer(handler)
	h.t.Cleanup(server.Close)

	_, _, err := h.acme.Create(h.t.Context(), "crm", notifyq.WebhookSettings{URL: server.URL}, h.op)
	require.NoError(h.t, err)
}

// awaitDelivery waits until an event's delivery to acme's endpoint crm has a state.
func (h *hookFixture) awaitDelivery(event uuid.UUID, state notifyq.WebhookState) (d notifyq.WebhookDelivery) {
	h.t.Helper()
	var err error
	require.Eventually(h.t, func() bool {
		d, err = h.acme.Delivery(h.t.Context(), "crm", event)
		return err != nil || d.State == state
	}, patience, poll)
	require.NoError(h.t, err)
	return d
}

func (h *hookFixture) resend(event uuid.UUID) {
	h.t.Helper()
	n, _, err := h.acme.Replay(h.t.Context(), "crm", notifyq.WebhookDeliveryFilter{EventID: event}, h.op)
	require.NoError(h.t, err)
	require.Equal(h.t, 1, n)
}

func (h *hookFixture) sendTest() uuid.UUID {
	h.t.Helper()
	event, err := h.acme.SendTest(h.t.Context(), "crm", h.op)
	require.NoError(h.t, err)
	return event
}

// firstEvent sends a job of acme's, and returns the ID of its event.
func (h *hookFixture) firstEvent() uuid.UUID {
	h.t.Helper()
	h.job("acme", "ann")
	return h.awaitLog("", 1)[0].EventID
}

func attemptStatuses(d notifyq.WebhookDelivery) (statuses []int) {
	for _, a := range d.Attempts {
		statuses = append(statuses, a.Status)
	}
	return statuses
}

func TestWebhookLogKeepsWhatHappenedUntilErasure(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	bodies := make(chan string, 3)
	h.status.Store(http.StatusUnprocessableEntity)
	h.serve(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
		time.Sleep(5 * time.Millisecond)
		w.WriteHeader(int(h.status.Load()))
		_, _ = io.WriteString(w, "title is required "+strings.Repeat("é ", 1000))
	})
	h.worker()

	event := h.firstEvent()
	parked := h.awaitDelivery(event, notifyq.WebhookParked)
	require.Equal(t, <-bodies, string(parked.Body))
	require.Equal(t, []int{422, 422}, attemptStatuses(parked))
	require.Equal(t, 422, parked.LastStatus)

	first := parked.Attempts[0]
	require.Contains(t, first.Error, "422")
	require.True(t, strings.HasPrefix(first.Response, "title is required é"), first.Response)
	require.InDelta(t, 1020, len(first.Response), 4)
	require.GreaterOrEqual(t, first.Duration, 5*time.Millisecond)
	require.WithinRange(t, first.At, parked.CreatedAt.Truncate(time.Millisecond), parked.Attempts[1].At)

	hidden := parked.WithoutBodies()
	require.Empty(t, hidden.Body)
	require.Empty(t, hidden.Attempts[0].Response)
	require.Equal(t, first, parked.Attempts[0])

	h.status.Store(http.StatusAccepted)
	h.resend(event)
	published := h.awaitDelivery(event, notifyq.WebhookPublished)
	require.Equal(t, []int{422, 422, 202}, attemptStatuses(published))
	require.Equal(t, parked.Attempts, published.Attempts[:2])
	require.Empty(t, published.LastError+published.Attempts[2].Error+published.Attempts[2].Response)

	listed := h.awaitLog("", 1)[0]
	require.Equal(t, 202, listed.LastStatus)
	require.Nil(t, listed.Body)
	require.Nil(t, listed.Attempts)

	_, err := h.client.EraseRecipient(t.Context(), "ann@example.test")
	require.NoError(t, err)
	erased := h.awaitDelivery(event, notifyq.WebhookPublished)
	require.Equal(t, notifyq.WebhookAttempt{At: first.At, Status: 422, Duration: first.Duration, Error: "erased"}, erased.Attempts[0])
	require.Equal(t, published.Attempts[2], erased.Attempts[2])
	require.NotContains(t, string(erased.Body), "idempotencyKey")
	require.Zero(t, h.count("@webhook_deliveries d where d::text like '%title%'"))

	h.create("other", "crm")
	_, err = h.client.ForTenant("other").WebhookEndpoints().Delivery(t.Context(), "crm", event)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = h.acme.Delivery(t.Context(), "crm", uuid.Nil)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

func TestWebhookLogDropsOld429sBeforeOtherAttempts(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.worker()
	event := h.sendTest()
	h.awaitDelivery(event, notifyq.WebhookPublished)
	require.Equal(t, 1, h.count("@webhook_deliveries where pg_column_size(attempts) <= 48"))

	answer := func(statuses ...int) (d notifyq.WebhookDelivery) {
		for _, status := range statuses {
			h.status.Store(int32(status))
			h.resend(event)
			d = h.awaitDelivery(event, notifyq.WebhookParked)
		}
		return d
	}

	answer(500)
	full := answer(slices.Repeat([]int{429}, 8)...)
	d := answer(429, 429, 501)
	require.Equal(t, []int{200, 500, 429, 429, 429, 429, 429, 429, 429, 501}, attemptStatuses(d))
	require.Equal(t, full.Attempts[5:], d.Attempts[2:7])

	d = answer(502, 503, 504, 505, 506, 507, 508, 509)
	require.Equal(t, []int{500, 501, 502, 503, 504, 505, 506, 507, 508, 509}, attemptStatuses(d))
}

func TestWebhookLogHasThe410ButNoReleaseWithoutARequest(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.status.Store(http.StatusGone)
	h.worker()

	event := h.firstEvent()
	gone := h.awaitDelivery(event, notifyq.WebhookParked)
	require.Equal(t, notifyq.ParkedDisabled, gone.ParkedReason)
	require.Equal(t, []int{410}, attemptStatuses(gone))
	require.Contains(t, gone.LastError, "410")

	h.resend(event)
	again := h.awaitDelivery(event, notifyq.WebhookParked)
	require.Equal(t, gone.Attempts, again.Attempts)
	require.Equal(t, gone.LastError, again.LastError)
}

func TestWebhookLogHasA429ThatUsesNoAttempt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.status.Store(http.StatusTooManyRequests)
	h.serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(h.status.Swap(http.StatusOK))) })
	h.worker()

	d := h.awaitDelivery(h.firstEvent(), notifyq.WebhookPublished)
	require.Equal(t, []int{429, 200}, attemptStatuses(d))
	require.Zero(t, d.Failures)
}

func TestWebhookLogHasAttemptsWithoutAResponse(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.cfg.Relay.MaxAttempts = 3
	h.cfg.Relay.ShutdownTimeout = time.Millisecond
	_, _, err := h.acme.Create(t.Context(), "crm", notifyq.WebhookSettings{URL: h.url + "/hang"}, h.op)
	require.NoError(t, err)

	w := h.worker()
	event := h.firstEvent()
	h.awaitRequests("hang", 1)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)

	h.exec(`update @webhook_deliveries set claim_token = id, locked_by = 'crashed', next_attempt_at = now()`)
	h.cfg.Relay.Timeout = 20 * time.Millisecond
	h.cfg.Relay.MaxAttempts = 2
	h.worker()

	d := h.awaitDelivery(event, notifyq.WebhookParked)
	require.Equal(t, []int{0, 0, 0}, attemptStatuses(d))
	require.Contains(t, d.Attempts[0].Error, "shut down")
	require.Contains(t, d.Attempts[1].Error, "lease expired")
	require.WithinRange(t, d.Attempts[1].At, d.Attempts[0].At, d.Attempts[2].At)
	require.Equal(t, d.LastError, d.Attempts[2].Error)
	require.GreaterOrEqual(t, d.Attempts[2].Duration, 19*time.Millisecond)
}

// 0.9.0 logs no attempt, and keeps the last error when it publishes.
func TestWebhookLogOfAnEarlierReleaseShowsNoStaleFailure(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	h.status.Store(http.StatusInternalServerError)
	h.worker()
	event := h.sendTest()
	h.awaitDelivery(event, notifyq.WebhookParked)

	h.exec(`update @webhook_deliveries set parked_at = null, parked_reason = null, published_at = now()`)
	d := h.awaitDelivery(event, notifyq.WebhookPublished)
	require.Empty(t, d.LastError)
	require.Zero(t, d.LastStatus)
	require.Equal(t, []int{500}, attemptStatuses(d))

	h.exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'exhausted', published_at = null, attempts = null`)
	d = h.awaitDelivery(event, notifyq.WebhookParked)
	require.Contains(t, d.LastError, "500")
	require.Empty(t, d.Attempts)
	require.NotEmpty(t, d.Body)
}

func TestWebhookTestIsOneAttemptThatChangesNothing(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	w := h.worker()

	for _, status := range []int{http.StatusGone, http.StatusTooManyRequests, http.StatusInternalServerError} {
		h.status.Store(int32(status))
		d := h.awaitDelivery(h.sendTest(), notifyq.WebhookParked)
		require.Equal(t, []int{status}, attemptStatuses(d))
	}
	require.NoError(t, w.stop()) // which writes the endpoint's health
	require.Zero(t, h.count("@tenant_endpoints where failures > 0 or disabled_at is not null"))

	h.worker()
	h.status.Store(http.StatusOK)
	_, err := h.acme.Disable(t.Context(), "crm", h.op)
	require.NoError(t, err)

	d := h.awaitDelivery(h.sendTest(), notifyq.WebhookPublished)
	require.Equal(t, h.received("crm")[3].body, string(d.Body))
	require.Contains(t, string(d.Body), `"data":{"message":`)
	require.Equal(t, 1, h.count("@tenant_endpoints where disabled_at is not null"))

	resent, _, err := h.acme.Enable(t.Context(), "crm", h.op)
	require.NoError(t, err)
	require.Zero(t, resent)

	resent, _, err = h.acme.Replay(t.Context(), "crm", notifyq.WebhookDeliveryFilter{State: notifyq.WebhookParked}, h.op)
	require.NoError(t, err)
	require.Zero(t, resent)
}

func TestWebhookTestPassesABacklog(t *testing.T) {
	t.Parallel()
	for name, refuses := range map[string]bool{"hanging requests": false, "an open circuit": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHookFixture(t)
			h.cfg.Relay.MaxAttempts = 100
			h.cfg.Relay.Timeout = time.Hour
			arrived := make(chan struct{}, 1000)
			release := make(chan struct{})
			h.serve(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("X-Webhook-Topic") == notifyq.TopicWebhookTest {
					return
				}

				arrived <- struct{}{}
				if !refuses {
					<-release
				}
				w.Header().Set("Retry-After", "3600")
				w.WriteHeader(http.StatusBadGateway)
			})
			defer close(release)

			h.scheduleMany(60, func(n *notifyq.Notification) { n.Tenant = "acme" })
			h.worker()
			require.Eventually(t, func() bool { return len(arrived) >= 10 && h.count("@webhook_deliveries") == 60 }, patience, poll)

			h.awaitDelivery(h.sendTest(), notifyq.WebhookPublished)
			require.Less(t, len(arrived), 60)
		})
	}
}

func TestWebhookTestsThatWaitAreLimited(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "crm")
	finished := h.sendTest()
	h.exec(`update @webhook_deliveries set published_at = now()`)
	for range 5 {
		h.sendTest()
	}

	_, err := h.acme.SendTest(t.Context(), "crm", h.op)
	require.ErrorContains(t, err, "5 unfinished tests")
	_, _, err = h.acme.Replay(t.Context(), "crm", notifyq.WebhookDeliveryFilter{EventID: finished}, h.op)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	h.awaitLog(notifyq.WebhookPending, 5)

	h.create("acme", "other")
	_, err = h.acme.SendTest(t.Context(), "other", h.op)
	require.NoError(t, err)
}
