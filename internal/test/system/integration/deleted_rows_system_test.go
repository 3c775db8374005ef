package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/publishers/webhook"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// An API, a worker and a relay run throughout. The binaries' API keys have their test in cmd/internal/app.
func TestSystemServiceContinuesAfterEachTableIsEmptied(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.configure()
	s.requireTraffic()

	var wereEmpty []string
	for _, table := range append(schema.Tables(), schema.VersionTable) {
		t.Log(table)
		s.leaveWorkWaiting()
		if s.empty(table) == 0 {
			wereEmpty = append(wereEmpty, table)
		}
		require.NoError(t, s.client.ResumeChannel(t.Context(), "SMS", operator))

		s.handleLossOf(table)
		s.requireTraffic()
	}
	require.Subset(t, usuallyEmpty, wereEmpty, "fill the table, or list it")

	for id, calls := range s.mail.times() {
		require.Equal(t, 1, calls, id)
	}

	require.NoError(t, s.worker.stop())
	for _, table := range schema.Tables() {
		s.empty(table) // the invariants do not hold for damaged jobs
	}
	s.restoreVersion()
}

// usuallyEmpty lists the tables whose rows are short-lived, or need an incident or the console.
var usuallyEmpty = []string{
	"claim_marks", "console_seals", "console_signouts", "finished_jobs", "holds", "job_owners", "moved_users", "notice_locks", "notice_requests",
	"outbox_signals", "outbox_discards", "outcome_minutes", "quota_reservations",
	"tenant_backlogs", "tenant_purges", "tenant_usage", "tenant_usage_log",
}

// service uses most features, as the tenant "acme".
type service struct {
	*bundle
	acme     *notifyq.Client
	people   *users.Client
	api      http.Handler
	mail     *courier
	worker   *runningWorker
	receiver string
}

func startService(t *testing.T) *service {
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	require.NoError(t, err)
	hooks := &notifyq.TenantWebhooks{EncryptionKeys: []string{encryptionKey("a")}, Sender: sender}

	s := &service{bundle: newBundle(t), mail: accepting(), receiver: receiver.URL}
	s.useEveryFeature()
	s.client = s.newClient(s.Pool, notifyq.ClientConfig{TenantWebhooks: hooks})
	s.acme = s.client.ForTenant("acme")

	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}News{{end}}{{define "text"}}Hello{{end}}`)},
		"news/inbox.tmpl": {Data: []byte(`{{define "title"}}News{{end}}`)},
	}})
	require.NoError(t, err)
	s.people, err = users.New(s.Pool, s.client, users.Config{Templates: set, URL: "https://shop.example"})
	require.NoError(t, err)

	s.api, err = httpapi.New(httpapi.Config{
		Client:  s.client,
		Logger:  s.logs.logger(),
		Timeout: patience,
		Authenticate: func(*http.Request) (httpapi.Identity, error) {
			return httpapi.Identity{Actor: "shop", Tenant: "acme", Scopes: []httpapi.Scope{httpapi.ScopeSchedule}}, nil
		},
	})
	require.NoError(t, err)

	cfg := s.config(s.mail)
	limited := notifyq.ProviderConfig{Provider: s.mail, RatePerSecond: 1000, RateShared: true}
	cfg.Providers["EMAIL"] = limited
	limited.Name = "first"
	cfg.Providers["SMS"] = notifyq.ProviderConfig{Route: &notifyq.Route{Failover: []notifyq.ProviderConfig{limited}}}
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1000, Window: time.Hour}}
	cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	cfg.RecordEvents = true
	cfg.RequestEvents = true
	cfg.TenantWebhooks = hooks
	s.people.Attach(&cfg)

	s.worker = s.start(cfg)
	s.relay(at(acknowledging(), notifyq.Endpoint{Name: "shop", Target: "https://shop.example/events"}))
	return s
}

// configure stores what an application and its operator declare. It is safe to repeat.
func (s *service) configure() {
	ctx := s.t.Context()
	s.limitTenant("acme", notifyq.TenantLimits{
		RatePerSecond: 1000,
		Backlog:       10_000,
		Quotas:        map[notifyq.Channel]notifyq.Quota{"EMAIL": {Daily: 10_000}},
	})
	s.addSuppression(notifyq.Suppression{Tenant: "acme", Channel: "EMAIL", Address: "blocked@example.test"})

	policy := notifyq.Policy{Unsubscribe: true, Limits: []notifyq.CategoryLimit{{Max: 100, Window: time.Second}}}
	require.NoError(s.t, s.client.Policies().Set(ctx, "news", policy, operator))

	via := []users.Via{{Channel: users.Inbox}, {Channel: "EMAIL", OfferQuietHours: true}}
	require.NoError(s.t, s.people.SetCategory(ctx, "news", users.Category{Via: via}))

	people := s.people.ForTenant("acme")
	ann := users.User{ID: "ann", Addresses: map[notifyq.Channel]string{"EMAIL": "ann@example.test"}}
	require.NoError(s.t, errors.Join(
		people.Put(ctx, ann, users.User{ID: "bob", TimeZone: "UTC"}),
		people.AddDevice(ctx, "ann", users.Device{Channel: "PUSH", Token: "phone"}),
		errorOf(people.SetPreferences(ctx, "bob", users.Preference{Category: "news", Channel: "EMAIL"})),
		errorOf(people.SetTiming(ctx, "bob", users.Timing{QuietHours: &users.QuietHours{From: "22:00", Until: "07:00"}})),
	))

	if s.count("@tenant_endpoints where tenant = 'acme'") == 0 {
		_, _, err := s.acme.WebhookEndpoints().Create(ctx, "crm", notifyq.WebhookSettings{URL: s.receiver}, operator)
		require.NoError(s.t, err)
	}
}

// leaveWorkWaiting puts due jobs and ordered events ahead of those of requireTraffic.
func (s *service) leaveWorkWaiting() {
	require.NoError(s.t, s.client.PauseChannel(s.t.Context(), "SMS", operator))
	s.scheduleMany(5, ownedBy("acme"), onChannel("SMS"))
	s.publish(3, func(e *notifyq.Event) { e.Ordered = true })
}

// empty repeats a DELETE that loses a deadlock with a worker.
func (s *service) empty(table string) (rows int64) {
	require.Eventually(s.t, func() bool {
		tag, err := s.Fixture(s.t.Context(), s.sql("delete from @"+table))
		rows = tag.RowsAffected()
		return err == nil
	}, patience, poll)
	return rows
}

// handleLossOf checks what must follow the loss of a table's rows, and stores again what only people can provide.
func (s *service) handleLossOf(table string) {
	switch table {
	case "notifications":
		s.logs.await(s.t, "worker.dangling_rows_deleted")
	case "workers", "webhook_endpoints":
		s.awaitRow("@" + table)
	case "worker_options":
		s.awaitRow("@worker_options where name = 'record_events'")
		s.awaitRow("@worker_options where name = 'request_events'")
	case "suppression_secret":
		s.requireTraffic()
		require.True(s.t, s.hasProblem(notifyqtype.ProblemSuppressionKeyLost))
		s.hashListAgain()
	case "user_categories":
		require.ErrorIs(s.t, errorOf(s.notify()), notifyq.ErrInvalid)
		s.configure()
	case "category_policies", "tenant_limits":
		s.requireTraffic()
		s.configure()
	case "suppressions", "tenant_endpoints", "users", "user_contacts":
		s.configure()
	}
}

// requireTraffic requires new jobs, notices and events to go out, and a suppression to hold.
func (s *service) requireTraffic() {
	mail := s.post("EMAIL", "u@example.test", strings.Repeat("stored content ", 5000))
	text := s.post("SMS", "+491710000007", "code")
	blocked := s.post("EMAIL", "blocked@example.test", "offer")
	events := slices.Concat(s.publish(1), s.publish(2, func(e *notifyq.Event) { e.Ordered = true }))

	notice, err := s.notify()
	require.NoError(s.t, err)
	require.Len(s.t, notice.Jobs, 1)

	for _, id := range []uuid.UUID{mail, text, notice.Jobs[0]} {
		s.await(id, notifyq.StatusSent)
	}
	s.await(blocked, notifyq.StatusCancelled)
	s.awaitPublished(events...)
	s.awaitRow("@outbox_events where job_id = $1 and published_at is not null", mail)
	s.awaitRow("@webhook_deliveries where job_id = $1 and topic = 'request.finished' and published_at is not null", mail)

	require.False(s.t, s.hasProblem(notifyqtype.ProblemUnchecked))
}

func (s *service) post(channel, recipient, text string) uuid.UUID {
	const format = `{"idempotencyKey":"post-%d","channel":%q,"recipient":%q,"category":"news","group":"spring","payload":{"text":%q}}`
	body := fmt.Sprintf(format, s.keys.Add(1), channel, recipient, text)
	r := httptest.NewRequestWithContext(s.t.Context(), http.MethodPost, "/notifications", strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")

	w := httptest.NewRecorder()
	s.api.ServeHTTP(w, r)
	require.Equal(s.t, http.StatusCreated, w.Code, w.Body.String())

	var job struct{ ID uuid.UUID }
	require.NoError(s.t, json.Unmarshal(w.Body.Bytes(), &job))
	return job.ID
}

func (s *service) notify() (users.Result, error) {
	notice := users.Notice{Key: fmt.Sprint("notice-", s.keys.Add(1)), Category: "news", To: []string{"ann"}}
	return s.people.ForTenant("acme").Notify(s.t.Context(), notice)
}

func (s *service) awaitRow(from string, args ...any) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return s.count(from, args...) > 0 }, patience, poll, from)
}

func (s *service) hasProblem(code notifyq.ProblemCode) bool {
	health, err := s.client.Health(s.t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(s.t, err)
	return slices.ContainsFunc(health.Problems, func(p notifyq.Problem) bool { return p.Code == code })
}

func (s *service) restoreVersion() {
	_, err := migrate.Up(s.t.Context(), s.Pool, migrate.Options{Schema: s.Schema})
	require.NoError(s.t, err)
}
