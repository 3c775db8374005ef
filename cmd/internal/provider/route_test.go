package provider

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// The first call fails, and either provider accepts the next one.
func TestSystemRealProvidersFailOverOnlyIfNothingWasAccepted(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const disconnect, secondary = 0, "b_http"
	for _, c := range []struct {
		kind                string
		status              int
		retryAfter, setting string
		failsOver           bool
	}{
		{kind: "resend", status: 500},
		{kind: "resend", status: 502, retryAfter: "1"},
		{kind: "resend", status: 409},
		{kind: "resend", status: disconnect},
		{kind: "resend", status: 401, failsOver: true},
		{kind: "resend", status: 500, setting: "PROVIDER_EMAIL_ALLOW_DUPLICATES=true", failsOver: true},
		{kind: "http", status: 504},
		{kind: "http", status: 504, setting: "PROVIDER_URL_DEDUPLICATES=true"},
		{kind: "http", status: 503, failsOver: true},
		{kind: "http", status: 503, setting: "PROVIDER_EMAIL_TENANTS=acme=http"},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			var called atomic.Bool
			vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				switch {
				case called.Swap(true):
					_, _ = fmt.Fprintf(w, `{"id":%q}`, strings.Split(r.URL.Path, "/")[1])
				case c.status == disconnect:
					panic(http.ErrAbortHandler)
				default:
					w.Header().Set("Retry-After", c.retryAfter)
					http.Error(w, `{"name":"concurrent_idempotent_requests"}`, c.status)
				}
			}))
			defer vendor.Close()
			set, err := New(load(t, c.setting, "CHANNELS=EMAIL", "PROVIDER_EMAIL="+c.kind+","+secondary,
				"RESEND_API_KEY=re_1", "RESEND_FROM=a@shop.example", "RESEND_URL="+vendor.URL+"/resend",
				"PROVIDER_URL="+vendor.URL+"/http", "B_PROVIDER_URL="+vendor.URL+"/"+secondary), nil, nil)
			require.NoError(t, err)
			defer set.Close()
			policy, want := notifyq.AmbiguousPark, c.kind // a response that is safe to retry must not dead-letter the job
			mayDuplicate := c.status == disconnect || (c.status == http.StatusGatewayTimeout && c.setting == "")
			if mayDuplicate {
				policy = notifyq.AmbiguousRetry
			}
			if c.failsOver {
				want = secondary
			}
			job := sendOne(t, set, policy)
			require.Equal(t, want, job.Provider)
			require.Equal(t, want, job.ProviderID)
		})
	}
}

// sendOne runs a worker until it has sent one email.
func sendOne(t *testing.T, set Set, policy notifyq.AmbiguousPolicy) (job notifyq.Job) {
	t.Helper()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	scheduled, err := client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Tenant: "acme", Channel: "EMAIL", Recipient: "ann@example.test", OnAmbiguous: policy, MaxAttempts: 3,
		Payload: []byte(`{"subject":"s","text":"t"}`),
	})
	require.NoError(t, err)
	worker, err := notifyq.NewWorker(db.Pool, notifyq.WorkerConfig{
		Schema: db.Schema, Providers: set.Channels, Logger: slog.New(slog.DiscardHandler), PollInterval: 20 * time.Millisecond,
		Retry: notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond},
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- worker.Run(ctx) }()
	defer func() { stop(); require.NoError(t, <-stopped) }()
	require.Eventually(t, func() bool {
		job, err = client.Get(ctx, scheduled.ID)
		return err == nil && job.Status == notifyq.StatusSent
	}, time.Minute, 20*time.Millisecond)
	return job
}

func TestJobMustSuitEveryProviderThatItMayUse(t *testing.T) {
	t.Parallel()
	template := []byte(`{"template":{"id":"welcome"}}`)
	require.NoError(t, apiChecks(t, "PROVIDER_EMAIL=postmark,http").Payloads["EMAIL"](template))
	require.Error(t, apiChecks(t, "PROVIDER_EMAIL=postmark,eu_smtp").Payloads["EMAIL"](template))

	cfg := apiChecks(t, "PROVIDER_EMAIL=smtp", "PROVIDER_EMAIL_TENANTS=acme=acme_postmark,globex=http")
	require.Nil(t, cfg.Payloads["EMAIL"])
	require.Nil(t, cfg.Recipients["EMAIL"])
	for _, c := range []struct{ tenant, recipient, field string }{
		{"acme", "", ""}, {"acme", "ann", "Recipient"}, {"globex", "ann", ""}, {"other", "", "Payload"},
	} {
		err := cfg.Validate(notifyq.Notification{
			Channel: "EMAIL", Tenant: c.tenant, Recipient: cmp.Or(c.recipient, "ann@example.test"), Payload: template,
		})
		if c.field == "" {
			require.NoError(t, err)
			continue
		}
		var invalid *notifyq.InvalidError
		require.ErrorAs(t, err, &invalid)
		require.Contains(t, invalid.Field, c.field)
	}
}

func TestATenantListedInAnotherCaseIsLoggedOnce(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	set, err := New(load(t, "CHANNELS=SMS", "PROVIDER_SMS=mock", "PROVIDER_SMS_TENANTS=Acme=http", "PROVIDER_URL=https://gateway.example"),
		nil, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	defer set.Close()
	providerOf := set.Channels[notifyq.ChannelSMS].Route.ForTenant
	require.Equal(t, "http", providerOf("Acme"))
	require.Empty(t, providerOf("bolt"))
	require.Empty(t, log.String())
	for range 2 {
		require.Empty(t, providerOf("acme"), "it may be another customer")
	}
	require.Equal(t, 1, strings.Count(log.String(), "worker.tenant_unlisted channel=SMS tenant=acme listed=Acme"), log.String())
}
