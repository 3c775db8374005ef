package integration

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/users"
)

// The fixture ends at noon UTC. An hour later it is night in Tokyo, and after tenYears it is day in both Tokyo and Europe.
const tenYears = 3650*day + 22*time.Hour

// schema29Rows are the additional cases that a fixture of schema version 29 or later must contain. See also featureJobs.
var schema29Rows = map[string]string{
	"a job that waits for a policy": `@notification_queue where waits_for is not null`,
	"a job of a paused group":       `@notification_queue where next_attempt_at = 'infinity'`,
	"a job in a subqueue":           `@notification_queue where subqueue <> ''`,
	"a job pinned to a provider":    `@notification_queue where provider = 'backup_http'`,
	"a cancellation in flight":      `@notification_queue where cancel_reason is not null`,
	"a large content":               `@contents where length(data) > 65536`,
	"an erased suppression":         `@suppressions where address is null`,
	"a redrive with a new filter":   `@redrives where error_contains is not null`,
	"an event with details":         `@outbox_events where detailed`,
	"a rotated webhook secret":      `@tenant_endpoints where previous_secret is not null`,
	"a disabled tenant endpoint":    `@tenant_endpoints where disabled_at is not null`,
	"a pending webhook delivery":    `@webhook_deliveries where published_at is null and parked_at is null`,
	"a parked webhook delivery":     `@webhook_deliveries where parked_at is not null`,
}

// jobStates has a job's state in the fixture, and its results after the test has resumed and redriven all it can. A state is a
// status, followed by the reason or by the cause of the wait. An empty result is the same as the one before it.
type jobStates struct{ stored, afterAnHour, afterTenYears string }

// featureJobs has the jobs of testdata/released/maker/features.go, by idempotency key.
var featureJobs = map[string]jobStates{
	"daytime-sent":     {"SENT", "", ""},
	"daytime-waiting":  {"PENDING", "SENT", ""},
	"night-deferred":   {"PENDING", "PENDING quiet_hours", "SENT"},
	"night-waiting":    {"PENDING", "PENDING quiet_hours", "SENT"},
	"limit-sent":       {"SENT", "", ""},
	"limit-deferred":   {"PENDING", "PENDING category_limit", "SENT"},
	"override-sent":    {"SENT", "", ""},
	"override-dropped": {"CANCELLED category_limit", "", ""},
	"override-waiting": {"PENDING", "CANCELLED category_limit", "SENT"},

	"group-sent":                {"SENT", "", ""},
	"group-paused":              {"PENDING group_paused", "SENT", ""},
	"group-waiting":             {"PENDING group_paused", "SENT", ""},
	"group-cancelled":           {"CANCELLED group_cancelled", "", ""},
	"group-cancelled-in-flight": {"PROCESSING", "CANCELLED group_cancelled", ""},
	"cancelled-in-flight":       {"PROCESSING", "CANCELLED cancel_requested", ""},
	"replaced":                  {"CANCELLED replaced", "", ""},
	"replacement":               {"PENDING", "SENT", ""},

	"digest-sent-1":          {"CANCELLED digested", "", ""},
	"digest-sent-2":          {"CANCELLED digested", "", ""},
	"digest-sent digest":     {"SENT", "", ""},
	"digest-deferred-1":      {"CANCELLED digested", "", ""},
	"digest-deferred-2":      {"CANCELLED digested", "", ""},
	"digest-deferred digest": {"PENDING", "PENDING quiet_hours", "SENT"},
	"digest-waiting-1":       {"PENDING", "CANCELLED digested", ""},
	"digest-waiting-2":       {"PENDING", "CANCELLED digested", ""},
	"digest-waiting digest":  {"", "SENT", ""},

	"primary-sent":             {"SENT", "", ""},
	"primary-sent fallback":    {"CANCELLED fallback_unused", "", ""},
	"primary-failed":           {"FAILED refused", "", ""},
	"primary-failed fallback":  {"SENT", "", ""},
	"primary-waiting":          {"PENDING", "SENT", ""},
	"primary-waiting fallback": {"PENDING", "CANCELLED fallback_unused", ""},
	"primary-overdue":          {"PENDING", "CANCELLED fallback_started", ""},
	"primary-overdue fallback": {"PENDING", "SENT", ""},

	"sensitive-sent":      {"SENT", "", ""},
	"sensitive-failed":    {"FAILED refused", "", ""},
	"sensitive-in-flight": {"PROCESSING", "SENT", ""},
	"sensitive-waiting":   {"PENDING", "SENT", ""},
	"reference-sent":      {"SENT", "", ""},
	"reference-failed":    {"FAILED refused", "SENT", ""},
	"reference-waiting":   {"PENDING", "SENT", ""},
	"large-waiting":       {"PENDING", "SENT", ""},
	"sql-sent":            {"SENT", "", ""},
	"sql-waiting":         {"PENDING", "SENT", ""},
	"skipped":             {"CANCELLED already_read", "", ""},

	"report-delivered":     {"SENT delivered", "", ""},
	"report-bounced":       {"SENT bounced", "", ""},
	"report-complained":    {"SENT complained", "", ""},
	"report-settled":       {"SENT reported", "", ""},
	"bounced-waiting":      {"PENDING", "CANCELLED suppressed", "SENT"},
	"complained-waiting":   {"PENDING", "CANCELLED suppressed", ""},
	"complained-essential": {"PENDING", "SENT", ""},
	"newsletter-sent":      {"SENT", "", ""},
	"newsletter-last":      {"SENT", "", ""},
	"newsletter-waiting":   {"PENDING", "SENT", ""},
	"unsubscribed":         {"CANCELLED suppressed", "", ""},
	"unsubscribed-waiting": {"PENDING", "CANCELLED suppressed", ""},
	"erased":               {"SENT", "", ""},
	"erased-waiting":       {"PENDING", "CANCELLED suppressed", ""},

	"route-sent":        {"SENT http", "", ""},
	"route-recovered":   {"SENT http", "", ""},
	"route-failed-over": {"SENT backup_http", "", ""},
	"route-parked":      {"DEAD_LETTERED ambiguous", "SENT backup_http", ""},
	"route-pinned":      {"PENDING", "SENT backup_http", ""},
	"route-waiting":     {"PENDING", "SENT http", ""},
	"hold-cause":        {"PENDING", "SENT", ""},
	"hold-waiting":      {"PENDING", "SENT", ""},

	"tenant-paused":   {"PENDING tenant_paused", "SENT", ""},
	"quota-sent":      {"SENT", "", ""},
	"quota-in-flight": {"PROCESSING", "SENT", ""},
	"quota-waiting":   {"PENDING", "PENDING tenant_quota", "SENT"},
	"webhook-sent":    {"SENT delivered", "", ""},
	"webhook-failed":  {"FAILED refused", "SENT", ""},
	"webhook-waiting": {"PENDING", "SENT", ""},
}

// releasedFeatures checks the jobs in featureJobs. It is also the sender for tenants' webhooks.
type releasedFeatures struct {
	*released
	// The content of application.json: what a program keeps outside the database.
	kept struct {
		EncryptionKey    string
		WebhookSecrets   map[string][]string // by URL, newest first
		UnsubscribeToken string
		UserLink         string
		Templates        map[string]string // by file name
		Notices          []users.Notice
		PlainNotices     []users.Notice // from a client without templates
		Events           []notifyq.Event
		OrderedEvents    []notifyq.Event // in the order of writing
		Retracted        []users.Notice
		Declarations     map[string]users.Declaration
		InTransit        []notifyq.Notification // forwarded, but not yet jobs
		Confirmation     string                 // of a dry run of DiscardEvents
		MovedRequest     uuid.UUID              // the moved tenant's request, which still waits
		MovedToken       string                 // from the moved tenant's unsubscribe link
		MovedUserLink    string
		MovedProviderID  string
		AppliedRequest   json.RawMessage                 // an argument of notify_json
		Webhooks         map[string]notifyq.WebhookEvent // the application's own, by their state
		Requests         []notifyq.Notification
	}
	version int // of the release's schema
	jobs    map[string]jobStates
	people  *users.Client        // nil before schema version 45
	app     *users.App           // nil before schema version 54
	ids     map[string]uuid.UUID // of the requests' jobs, by idempotency key

	mu       sync.Mutex
	secrets  map[string][]string // that the worker decrypted, by URL
	webhooks notifyqtest.WebhookSender
}

// takeFeatures checks the stored jobs of featureJobs, repeats their requests, and removes them from jobs.
func (r *released) takeFeatures(release string, version int, jobs map[uuid.UUID]notifyq.Job) *releasedFeatures {
	r.t.Helper()
	f := &releasedFeatures{
		released: r,
		version:  version,
		ids:      map[string]uuid.UUID{},
		secrets:  map[string][]string{},
	}
	text, err := os.ReadFile(releasedDir + release + "/application.json")
	require.NoError(r.t, err)
	require.NoError(r.t, json.Unmarshal(text, &f.kept))
	f.jobs = maps.Clone(featureJobs)
	if version >= 45 {
		maps.Copy(f.jobs, schema45Jobs())
		if version >= 54 {
			maps.Copy(f.jobs, schema54Jobs)
		}
		if version >= 58 {
			maps.Copy(f.jobs, schema58Jobs)
		}
		if version >= 61 {
			maps.Copy(f.jobs, schema61Jobs)
		}
		if version >= 66 {
			maps.Copy(f.jobs, schema66Jobs)
		}
		if version >= 71 {
			maps.Copy(f.jobs, schema71Jobs)
		}
		f.takeUsers()
	}
	for _, n := range f.kept.Requests {
		key := n.IdempotencyKey
		require.Contains(r.t, f.jobs, key)
		f.ids[key] = one[uuid.UUID](r.bundle, `select id from @notifications where idempotency_key = $1`, key)
		if jobs[f.ids[key]].ErasedAt.IsZero() {
			again, err := r.client.Schedule(r.t.Context(), n)
			require.NoError(r.t, err, key)
			require.True(r.t, again.Replayed, key)
			require.Equal(r.t, f.ids[key], again.ID, key)
		}
	}
	for name, want := range f.jobs {
		if want.stored != "" {
			f.assertState(r.t, name, want.stored)
			delete(jobs, f.id(r.t, name))
		}
	}
	if f.app != nil {
		f.readSchema54()
	}
	if version >= 58 {
		f.takeDigests(jobs)
		f.readSchema58()
	}
	if version >= 61 {
		f.readSchema61()
	}
	if version >= 66 {
		f.readSchema66()
	}
	if version >= 71 {
		f.readSchema71()
	}
	return f
}

// id returns the ID of a job in featureJobs, or uuid.Nil for a digest that does not exist yet.
func (f *releasedFeatures) id(t require.TestingT, name string) uuid.UUID {
	key, related, _ := strings.Cut(name, " ")
	if related == "" {
		return f.ids[key]
	}
	job, err := f.client.Get(f.t.Context(), cmp.Or(f.ids[key], f.ids[key+"-1"]))
	require.NoError(t, err, name)
	return cmp.Or(job.FallbackID, job.DigestID)
}

func (f *releasedFeatures) assertState(t require.TestingT, name, want string) {
	explanation, err := f.client.Explain(f.t.Context(), f.id(t, name))
	require.NoError(t, err, name)
	job := explanation.Job
	details := []string{"", job.Reason, job.ErrorCode, job.Provider, string(job.DeliveryState)}
	for _, cause := range explanation.Causes {
		details = append(details, string(cause.Code))
	}
	status, detail, _ := strings.Cut(want, " ")
	assert.Equal(t, status, string(job.Status), "%s: %q", name, details)
	assert.Contains(t, details, detail, name)
}

func (f *releasedFeatures) awaitState(name, want string) {
	f.t.Helper()
	require.EventuallyWithT(f.t, func(t *assert.CollectT) { f.assertState(t, name, want) }, patience, poll)
}

// result returns the state that a job must reach.
func (f *releasedFeatures) result(name string) string {
	want := f.jobs[name]
	if f.age == tenYears {
		return cmp.Or(want.afterTenYears, want.afterAnHour, want.stored)
	}
	return cmp.Or(want.afterAnHour, want.stored)
}

func (f *releasedFeatures) configure(cfg *notifyq.WorkerConfig, p notifyq.Provider) {
	cfg.Providers["routed"] = notifyq.ProviderConfig{Route: &notifyq.Route{Failover: []notifyq.ProviderConfig{
		{Name: "http", Provider: p, RatePerSecond: 100, RateShared: true}, {Name: "backup_http", Provider: p},
	}}}
	cfg.Providers["own"] = notifyq.ProviderConfig{Route: &notifyq.Route{
		LookUp: func(context.Context, string) (notifyq.Provider, error) { return p, nil },
	}}
	cfg.UnsubscribeURL = "https://notify.example.test/unsubscribe"
	cfg.TenantWebhooks = &notifyq.TenantWebhooks{
		EncryptionKeys: []string{f.kept.EncryptionKey}, Sender: &f.webhooks, Headers: f.noteSecrets, Retention: 2 * tenYears,
		Relay: notifyq.RelayConfig{PollInterval: 50 * time.Millisecond},
	}
	if f.people != nil {
		cfg.RequestEvents = true
		f.people.Attach(cfg)
	}
}

func (f *releasedFeatures) noteSecrets(_ context.Context, m notifyq.WebhookMessage) (map[string]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.secrets[m.Endpoint.URL] = m.Secrets
	return nil, nil
}

// holdOverdueFallback pauses SMS until the waiting alert is sent. After ten years, its fallback is overdue, and the stored circuit of
// PUSH is open, so either job could rightly come first. f may be nil.
func (f *releasedFeatures) holdOverdueFallback() (release func()) {
	const alert = "alert-waiting/hana/PUSH"
	if f == nil || f.age != tenYears || f.result(alert) == "" {
		return func() {}
	}

	ctx, op := f.t.Context(), notifyq.Operation{Actor: "test"}
	require.NoError(f.t, f.client.PauseChannel(ctx, notifyq.ChannelSMS, op))
	return func() {
		f.awaitState(alert, f.result(alert))
		require.NoError(f.t, f.client.ResumeChannel(ctx, notifyq.ChannelSMS, op))
	}
}

// resume checks that the stored pauses have stopped their jobs so far, and ends them.
func (f *releasedFeatures) resume() {
	f.t.Helper()
	for _, name := range []string{"group-paused", "group-waiting", "tenant-paused"} {
		f.assertState(f.t, name, f.jobs[name].stored)
	}
	ctx, op := f.t.Context(), notifyq.Operation{Actor: "test"}
	require.NoError(f.t, f.client.ForTenant("acme").Group("paused").Resume(ctx, op))
	require.NoError(f.t, f.client.Limits().Set(ctx, "paused", notifyq.TenantLimits{}, op))
	_, _, err := f.client.ForTenant("hooked").WebhookEndpoints().Enable(ctx, "gone", op)
	require.NoError(f.t, err)
	if f.people != nil {
		f.resumeWaitlist()
	}
	if f.version >= 71 {
		_, _, err := f.client.ForTenant(billedTenant).WebhookEndpoints().Enable(ctx, "gone", op)
		require.NoError(f.t, err)
		f.awaitRowCount(`@notice_requests where outcome is null`, 0)
	}
}

// await waits until every job has its result, and no webhook delivery, request event or purge is left.
func (f *releasedFeatures) await() {
	f.t.Helper()
	for name := range f.jobs {
		if want := f.result(name); want != "" { // a digest may not exist yet
			f.awaitState(name, want)
		}
	}
	require.Eventually(f.t, func() bool {
		var left bool
		err := f.Pool.QueryRow(context.WithoutCancel(f.t.Context()),
			f.sql(`select exists (select from @webhook_deliveries where published_at is null) or exists (select from @finished_jobs)
				or exists (select from @tenant_purges where finished_at is null)`)).Scan(&left)
		return err == nil && !left
	}, patience, poll)
}

// requireDelivered checks what the provider and the tenants' endpoints received.
func (f *releasedFeatures) requireDelivered(provider *courier) {
	f.t.Helper()
	times, deliveries := provider.times(), map[uuid.UUID]notifyq.Delivery{}
	for _, d := range provider.all() {
		deliveries[d.Key] = d
	}
	for name, want := range f.jobs {
		calls := 0
		if strings.HasPrefix(f.result(name), "SENT") && !strings.HasPrefix(want.stored, "SENT") {
			calls = 1
		}
		assert.Equal(f.t, calls, times[f.id(f.t, name)], name)
	}
	for _, n := range f.kept.Requests {
		d, sent := deliveries[f.ids[n.IdempotencyKey]]
		if _, rendered := renderedJobs[n.IdempotencyKey]; !sent || rendered {
			continue
		}
		payload := strings.ReplaceAll(string(n.Payload), "{{unsubscribe_url}}", d.UnsubscribeURL)
		if strings.Contains(payload, "$contentRef") {
			payload = `{"text":"Shared \"text\", 你好"}`
		}
		assert.JSONEq(f.t, payload, string(d.Payload), n.IdempotencyKey)
		if n.User == "ann" {
			n.TimeZone = "Europe/Zurich" // from the stored user
		}
		assert.Equal(f.t, []any{n.Tenant, n.Recipient, n.Channel, n.Group, n.Category, n.TimeZone, n.Sensitive, n.Category == "newsletter"},
			[]any{d.Tenant, d.Recipient, d.Channel, d.Group, d.Category, d.TimeZone, d.Sensitive, d.UnsubscribeURL != ""})
	}
	assert.JSONEq(f.t, `{"text":"fallback"}`, string(deliveries[f.id(f.t, "primary-overdue fallback")].Payload))
	for _, name := range []string{"digest-waiting", "digest-deferred"} {
		if d, sent := deliveries[f.id(f.t, name+" digest")]; sent {
			assert.Contains(f.t, string(d.Payload), name+"-1")
			assert.Contains(f.t, string(d.Payload), name+"-2")
		}
	}
	assert.Equal(f.t, f.count(`@notification_outcomes where tenant = 'metered'`), one[int](f.bundle, `select sum(sent)::int from (
		select tenant, sent from @tenant_usage union all select tenant, sent from @tenant_usage_log) u where tenant = 'metered'`))

	subscription, err := f.client.Suppressions().Unsubscribe(f.t.Context(), f.kept.UnsubscribeToken)
	require.NoError(f.t, err, "a link that the release sent still works")
	assert.Equal(f.t, notifyq.Subscription{Tenant: "acme", Channel: notifyq.ChannelEmail, Category: "newsletter", Unsubscribed: true}, subscription)

	for url, secrets := range f.kept.WebhookSecrets {
		if f.age == tenYears {
			secrets = secrets[:1] // the rotation's overlap has ended
		}
		assert.Equal(f.t, secrets, f.secrets[url], url)
	}
	if f.people != nil {
		f.requireUsersDelivered(deliveries)
	}
	if f.app != nil {
		f.retractGroup()
	}
	if f.version >= 71 {
		f.requireRequestsApplied(deliveries, times)
		f.requireOwnWebhooksDelivered()
	}
	if f.version >= 58 {
		f.requireSchema58Delivered(deliveries, times)
		f.replayTimings() // last, because a replay also wakes waiting jobs
	}
}
