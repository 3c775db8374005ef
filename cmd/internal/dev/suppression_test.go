package dev

import (
	"net/http"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestBouncesAndOptOutsStopLaterMail(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	r, client := run(t, db, "WORKER_POLL_INTERVAL_MS=10", "PUBLIC_NAME=Tracker"), newClient(t, db)
	r.shows(t, "/inbox")
	require.NoError(t, client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))
	send := func(recipient string) (job notifyq.Job) {
		scheduled, err := client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: uuid.NewString(), Channel: "EMAIL", Category: "news", Recipient: recipient, Payload: []byte(`{"subject":"s","text":"t"}`),
		})
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			job, err = client.Get(t.Context(), scheduled.ID)
			return err == nil && (job.Status == notifyq.StatusSent || job.Status == notifyq.StatusCancelled)
		}, patience, 5*time.Millisecond)
		return job
	}
	for recipient, next := range map[string]notifyq.Status{
		"bounce+1@example.com": notifyq.StatusCancelled, "complaint@example.com": notifyq.StatusCancelled, "softbounce@example.com": notifyq.StatusSent,
	} {
		require.Equal(t, notifyq.StatusSent, send(recipient).Status)
		require.Equal(t, next, send(recipient).Status, recipient)
	}

	send("ann@example.com")
	_, page := r.inbox(t, func(*http.Request) {})
	link := regexp.MustCompile(`http://[^"]+/unsubscribe/[\w-]+`).FindString(page)
	_, page = r.inbox(t, func(req *http.Request) { req.URL, _ = url.Parse(link) })
	require.Contains(t, page, "<bdi>Tracker</bdi>")
	mailClient := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := mailClient.PostForm(link+"/?utm=1", url.Values{"List-Unsubscribe": {"One-Click"}})
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, notifyq.StatusCancelled, send("ann@example.com").Status)
}
