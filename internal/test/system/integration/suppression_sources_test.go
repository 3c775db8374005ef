package integration

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/suppressioncsv"
)

func TestComplaintsSuppressEveryReportedCategory(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	in := func(category string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Category = category }
	}
	complaint := func(category string, age time.Duration) notifyq.Report {
		r := reportOf(b.schedule(annWithCopies, in(category)), notifyq.ReportComplained)
		r.At = time.Now().Add(-age)
		return r
	}
	b.recordReports(complaint("", 0))
	b.recordReports(complaint("login", 0), complaint("", 0), complaint("receipt", 0))
	b.recordReports(complaint("late", time.Hour))
	b.recordReports(complaint("news", 0))
	require.Equal(t, []string{"t complaint ann@example.test"}, b.suppressedByReports())

	b.run(accepting())
	for category, want := range map[string]notifyq.Status{
		"login": notifyq.StatusCancelled, "receipt": notifyq.StatusCancelled, "late": notifyq.StatusCancelled, "log": notifyq.StatusSent,
	} {
		require.NoError(t, b.client.Policies().Set(t.Context(), category, notifyq.Policy{Essential: true}, operator))
		b.await(b.schedule(annWithCopies, in(category)), want)
	}
}

func TestReportSuppressesAConfiguredChannelInAnyCase(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{Channels: []notifyq.Channel{"EMAIL", "CHAT", "chat"}})
	for given, want := range map[notifyq.Channel]notifyq.Channel{"email": "EMAIL", "chat": "chat", "sms": "sms"} {
		b.recordReports(notifyq.Report{Provider: "acme", Kind: notifyq.ReportBounced, Channel: given, Address: "ann@example.test"})
		require.Len(t, b.findSuppressions(notifyq.SuppressionFilter{Channel: want}), 1, given)
	}
}

func TestSuppressionEventHasTheTimeThatAPNsReported(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusGone)
		_, _ = io.WriteString(w, `{"reason":"Unregistered","timestamp":1700000000123}`)
	}))
	defer server.Close()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	push, err := apns.New(apns.Config{
		Key: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), KeyID: "ABC123DEFG", TeamID: "DEF123GHIJ",
		Topic: "example.app", URL: server.URL,
	})
	require.NoError(t, err)

	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.RecordEvents = true
	cfg.Providers["PUSH"] = notifyq.ProviderConfig{Provider: push}
	b.start(cfg)
	for _, want := range []string{notifyq.ReasonRefused, notifyq.ReasonSuppressed} {
		job := b.await(b.schedule(func(n *notifyq.Notification) {
			n.Channel = "PUSH"
			n.Recipient = strings.Repeat("0a", 32)
			n.Payload = []byte(`{"body":"Hi"}`)
		}), notifyq.StatusFailed)
		require.Equal(t, want, job.Reason)
	}
	require.Equal(t, "2023-11-14T22:13:20.123Z",
		one[string](b, `select convert_from(body, 'UTF8')::json ->> 'timestamp' from @outbox_events where topic = 'suppression.added'`))
}

func TestSuppressionByALinkReachesTheTenantsEndpoint(t *testing.T) {
	t.Parallel()
	h, c := newHookFixture(t), accepting()
	h.create("acme", "crm", notifyq.TopicSuppressionAdded)
	require.NoError(t, h.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
	h.worker(func(cfg *notifyq.WorkerConfig) {
		cfg.Providers, cfg.UnsubscribeURL = h.config(c).Providers, "https://example.test/unsubscribe"
	})
	h.await(h.schedule(func(n *notifyq.Notification) { n.Tenant, n.Category = "acme", "news" }), notifyq.StatusSent)
	_, err := h.client.Suppressions().Unsubscribe(t.Context(), path.Base(c.all()[0].UnsubscribeURL))
	require.NoError(t, err)
	require.Eventually(t, func() bool { return len(h.received("crm")) == 1 }, patience, poll)
	require.Contains(t, h.received("crm")[0].body, `"reason":"unsubscribe"`)
}

func TestReportOfAnInvalidAddressSuppressesWithoutSettling(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.start(b.unansweredConfig(new(atomic.Int64), nil))
	id := b.schedule(annWithCopies, parkedForTenant)
	b.await(id, notifyq.StatusDeadLettered)
	r := reportOf(id, notifyq.ReportDropped)
	r.SuppressFor = time.Hour
	require.Equal(t, notifyq.RecordedReports{Stored: 1}, b.recordReports(r))
	require.Equal(t, []string{"t invalid ann@example.test"}, b.suppressedByReports())
	require.Equal(t, 1, b.count(`@suppressions where expires_at < now() + interval '2 hours'`))
}

func TestReportOfAMalformedAddressSuppressesNothing(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, address := range []string{"a@example.test, b@example.test", strings.Repeat("x", 3000)} {
		b.recordReports(reportAbout(uuid.Nil, notifyq.ReportBounced, address), reportAbout(b.sentToAnn(), notifyq.ReportBounced, address))
	}
	require.Empty(t, b.suppressedByReports())
}

func TestSuppressionImportChecksTheChannelColumn(t *testing.T) {
	t.Parallel()
	b, options := newBundle(t), suppressioncsv.Options{Reason: "manual", Channels: []notifyq.Channel{"EMAIL", "CHAT"}}
	const file = "address,channel\nann@example.test,E-Mail\nU1,chat\n"
	_, err := suppressioncsv.Import(t.Context(), b.client, strings.NewReader(file+"bob@example.test,email2\n"), options)
	requireInvalid(t, err, "line 4")
	_, err = suppressioncsv.Import(t.Context(), b.client, strings.NewReader(file), options)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"EMAIL", "CHAT"}, one[[]string](b, `select array_agg(channel) from @suppressions`))
}
