package console_test

import (
	"errors"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSensitiveJobHasNoRevealOrRedrive(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.schedule(notifyq.Notification{IdempotencyKey: "k", Sensitive: true, Category: "login", TimeZone: "Asia/Tokyo"})
	at := "jobs/" + job.ID.String()
	status, _ := b.post(at+"/reveal", url.Values{"reason": {"ticket"}})
	require.Equal(t, http.StatusForbidden, status)
	require.Empty(t, b.auditLog(job.ID))
	b.deliver(notifyq.Permanent(errors.New("rejected")))
	page := b.get(at)
	for _, want := range []string{">Failed<", ">Sensitive<", ">login<", "Asia/Tokyo"} {
		require.Contains(t, page, want)
	}
	require.NotContains(t, page, "/reveal")
	require.NotContains(t, page, "/redrive")
	status, _ = b.post(at+"/redrive", nil)
	require.Equal(t, http.StatusConflict, status)
}

func TestJobPageLinksToFallbackAndDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	job := b.schedule(notifyq.Notification{
		IdempotencyKey: "k", Tenant: "acme", Fallback: &notifyq.Fallback{Channel: "EMAIL", Recipient: "bob@example.com", Payload: []byte(`{}`)},
	})
	primary, fallback := "jobs/"+job.ID.String(), "jobs/"+job.FallbackID.String()
	require.Contains(t, b.get(primary), fallback)
	require.Contains(t, b.get(fallback), primary)
	require.Contains(t, b.get("activity"), "Fallback, not started")

	item := b.schedule(notifyq.Notification{
		IdempotencyKey: "item", Tenant: "acme", Digest: &notifyq.Digest{Key: "for:ann@example.com", Window: time.Hour},
	})
	_, page := b.post("jobs/"+item.ID.String()+"/send-now", nil)
	require.Contains(t, page, "1 hour")
	require.NotContains(t, page, "ann@example.com")

	b.deliver(notifyq.Permanent(errors.New("rejected")))
	require.NotContains(t, b.get(primary), "/redrive")
	require.Contains(t, b.get(fallback), "/redrive")
	item, err := b.client.Get(t.Context(), item.ID)
	require.NoError(t, err)
	require.Contains(t, b.get(b.target(b.get("jobs/"+item.ID.String()), "jobs/"+item.DigestID.String())), "1 item")
}

func TestJobIsFoundByItsUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "acme", User: "<u1>"})
	_, page := b.post("find", url.Values{"q": {"<u1>"}})
	require.Contains(t, page, "<dt>User</dt><dd><code>&lt;u1&gt;</code>")

	job := b.schedule(notifyq.Notification{IdempotencyKey: "address", Tenant: "acme", User: "bob@example.com"})
	require.NotContains(t, b.get("jobs/"+job.ID.String()), "bob@example.com")
}
