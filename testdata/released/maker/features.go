package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
	"github.com/notifyq/notifyq/users"
)

// application is what a program keeps outside the database, and can still use after an upgrade.
type application struct {
	EncryptionKey    string
	WebhookSecrets   map[string][]string // by URL, newest first
	UnsubscribeToken string
	UserLink         string            // a user's unsubscribe link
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

// json returns one line for each request.
func (a application) json() []byte {
	text, err := json.Marshal(a)
	check(err)
	return append(bytes.ReplaceAll(text, []byte(`{"IdempotencyKey"`), []byte("\n"+`{"IdempotencyKey"`)), '\n')
}

type request = notifyq.Notification

// features is the workload of the features that are newer than schema version 11. The test finds each job by its key.
type features struct {
	*maker
	ctx    context.Context
	client *notifyq.Client
	people *users.Client
}

// useFeatures finishes jobs of every feature, kills the worker during deliveries, and schedules jobs that no worker sees.
func (m *maker) useFeatures() {
	m.kept.EncryptionKey = base64.StdEncoding.EncodeToString([]byte("a test key of thirty-two bytes.."))
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	check(err)
	client, err := notifyq.NewClient(m.pool, notifyq.ClientConfig{
		ReportEvents: true, RestoreEvents: true,
		TenantWebhooks: &notifyq.TenantWebhooks{
			Topics:         []string{paid, overdue, voided, "@notifyq"},
			EncryptionKeys: []string{m.kept.EncryptionKey},
			Sender:         sender,
		},
	})
	check(err)
	f := &features{maker: m, ctx: context.Background(), client: client}
	templateDir, err := os.MkdirTemp("", "templates")
	check(err)
	defer os.RemoveAll(templateDir)
	f.writeTemplates(templateDir)
	m.api = m.start("notifyq-api", "REPORTS_GENERIC_TOKEN=reports-0123456789abcdef0123456789")
	m.signInAndOut()
	f.configure()
	worker := m.worker("good", "CHANNELS=EMAIL,SMS,PUSH,CHAT,reported,routed,budgeted,restricted", "PUBLIC_URL="+publicURL,
		"WORKER_CONCURRENCY=40", "USERS=true", "TEMPLATES_DIR="+templateDir, "PROVIDER_RESTRICTED_ALLOWED_RECIPIENTS=@staff.test",
		"PROVIDER_ROUTED=http,backup_http", "BACKUP_PROVIDER_URL="+m.mocks.url+"/backup",
		"PROVIDER_ROUTED_HTTP_RATE_PER_SECOND=100", "PROVIDER_ROUTED_HTTP_RATE_SHARED=true",
		"ENCRYPTION_KEYS="+m.kept.EncryptionKey, "TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8", "WEBHOOK_EVENT_DETAILS=true",
		"PROVIDER_TIMEOUT_MS=240000", "JOB_VISIBILITY_TIMEOUT_SECONDS=300", "BASE_RETRY_DELAY_MS=1800000", "MAX_RETRY_DELAY_MS=1800000")
	for _, feature := range []func(){
		f.categories, f.groups, f.digests, f.fallbacks, f.payloads, f.reports, f.suppressions, f.routes, f.holds, f.tenants, f.webhooks,
		f.safeguards, f.users, f.declaredNotices, f.builtDigests, f.quietHours, f.chatHooks, f.sentDigest, f.accounts, f.waitlist, f.purge,
		f.forwardRequests, f.sendBeforeMove, f.noticeRequests, f.ownWebhooks,
	} {
		feature()
	}
	f.hang()
	f.hangNotice()
	m.until("not exists (select from outbox_events where published_at is null)")
	worker.kill()
	f.requestEvents()
	f.leaveWaiting()
	f.leaveUsersWaiting()
	f.leaveDeclaredNotices()
	f.leaveTimedNotices()
	f.leaveOffers()
	f.leaveEvents()
	f.retract()
	f.optOut()
	f.killDevice()
	f.leaveWaitlist()
	f.leaveRequests()
	f.leaveNoticeRequests()
	f.leaveWebhooks()
	f.parkMisspelled()
	f.startPurge("leaving")
	m.until("exists (select from processes)")
	m.api.kill() // a process that stops deletes its row
	m.moveTenant()
	m.leaveDiscard()
}

// configure stores the policies, limits and endpoints.
func (f *features) configure() {
	for category, policy := range map[string]notifyq.Policy{
		"quiet":      {QuietHours: []notifyq.QuietHours{{From: "20:00", Until: "08:00"}}, TimeZone: "Europe/Berlin"},
		"limited":    {Limits: []notifyq.CategoryLimit{{Max: 1, Window: day}}},
		"newsletter": {Unsubscribe: true},
		"login":      {Essential: true},
		"receipt":    {Unsubscribe: true},
		"paced":      {Limits: []notifyq.CategoryLimit{{Max: 1, Window: 3 * tenMinutes}}},
		"code":       {ExpireAfter: tenMinutes},
		"instant":    {ExpireAfter: time.Second},
	} {
		check(f.client.Policies().Set(f.ctx, category, policy, operator))
	}
	drop := notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: day, Channel: notifyq.ChannelEmail, Drop: true}}}
	check(f.client.ForTenant("globex").Policies().Set(f.ctx, "limited", drop, operator))
	check(f.client.ForTenant("globex").Policies().Set(f.ctx, "code", notifyq.Policy{ExpireAfter: day}, operator))

	check(f.client.SetBudget(f.ctx, "budgeted", notifyq.Budget{Daily: 4, Reserve: 1}, operator))
	check(f.client.SetBudget(f.ctx, notifyq.ChannelSMS, notifyq.Budget{Daily: 1}, operator))
	check(f.client.DeleteBudget(f.ctx, notifyq.ChannelSMS, operator))

	check(f.client.Limits().Set(f.ctx, "paused", notifyq.TenantLimits{Paused: true}, operator))
	check(f.client.Limits().Set(f.ctx, "metered", notifyq.TenantLimits{
		RatePerSecond: 50, Backlog: 100, BacklogReserve: 10, Horizon: 730 * day, Weight: 3, CountCopies: true,
		Quotas: map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Daily: 2, Monthly: 20}, notifyq.ChannelSMS: {Daily: 9, Reserve: 2}},
		Caps:   notifyq.Caps{PausedGroups: 5}, Exempt: []string{"users"},
	}, operator))
	_, err := f.client.Limits().UpdateDefaults(f.ctx, func(l *notifyq.TenantLimits) { l.Caps.Users = 1000 }, operator)
	check(err)
	_, err = f.client.TenantSenders().Set(f.ctx, "metered", []string{"billing@metered.test"}, operator)
	check(err)

	f.kept.Webhooks = map[string]notifyq.WebhookEvent{}
	f.kept.WebhookSecrets = map[string][]string{}
	endpoints := f.client.ForTenant("hooked").WebhookEndpoints()
	for name, topics := range map[string][]string{"good": nil, "gone": {"notification.failed"}, "failing": {"notification.*"}} {
		url := f.mocks.url + "/" + name
		_, secret, err := endpoints.Create(f.ctx, name, notifyq.WebhookSettings{URL: url, Events: topics}, operator)
		check(err)
		f.kept.WebhookSecrets[url] = []string{secret}
	}
	rotated, err := endpoints.RotateSecret(f.ctx, "good", 7*day, operator)
	check(err)
	good := f.mocks.url + "/good"
	f.kept.WebhookSecrets[good] = append([]string{rotated}, f.kept.WebhookSecrets[good]...)
}

// complete fills in a request's defaults, and keeps it for the test to repeat.
func (f *features) complete(key string, n request) request {
	n = withDefaults(key, n)
	f.kept.Requests = append(f.kept.Requests, n)
	return n
}

func withDefaults(key string, n request) request {
	n.IdempotencyKey, n.Tenant, n.Channel = key, cmp.Or(n.Tenant, "acme"), cmp.Or(n.Channel, notifyq.ChannelEmail)
	n.Recipient = cmp.Or(n.Recipient, key) + "@features.test"
	if n.Payload == nil {
		n.Payload = fmt.Appendf(nil, `{"text":%q}`, key)
	}
	return n
}

// schedule stores a job. The request's Recipient is the local part of the address, and defaults to the key.
func (f *features) schedule(key string, n request) notifyq.Job {
	scheduled, err := f.client.Schedule(f.ctx, f.complete(key, n))
	check(err)
	job, err := f.client.Get(f.ctx, scheduled.ID)
	check(err)
	return job
}

// finish schedules a job and waits for its status.
func (f *features) finish(status, key string, n request) notifyq.Job {
	job := f.schedule(key, n)
	f.ended(status, job.ID.String())
	return job
}

// queue schedules a job and waits until its queue row meets a condition.
func (f *features) queue(condition, key string, n request) notifyq.Job {
	job := f.schedule(key, n)
	f.until("exists (select from notification_queue where id = $1 and "+condition+")", job.ID)
	return job
}

const deferred = "status = 0 and next_attempt_at > statement_timestamp() + interval '2 hours'"

func (f *features) categories() {
	f.finish("SENT", "daytime-sent", request{Category: "quiet"})
	f.queue(deferred, "night-deferred", request{Category: "quiet", TimeZone: "Asia/Tokyo"})
	f.finish("SENT", "limit-sent", request{Category: "limited", Recipient: "limit"})
	f.queue(deferred, "limit-deferred", request{Category: "limited", Recipient: "limit"})
	f.finish("SENT", "override-sent", request{Tenant: "globex", Category: "limited", Recipient: "limit"})
	f.finish("CANCELLED", "override-dropped", request{Tenant: "globex", Category: "limited", Recipient: "limit"})
}

func (f *features) groups() {
	acme := f.client.ForTenant("acme")
	f.finish("SENT", "group-sent", request{Group: "paused"})
	check(acme.Group("paused").Pause(f.ctx, operator))
	f.queue(deferred, "group-paused", request{Group: "paused"})
	f.schedule("group-cancelled", request{Group: "cancelled", Delay: day})
	f.queue("status = 1", "group-cancelled-in-flight", request{Group: "cancelled", Recipient: "stuck"})
	f.schedule("replaced", request{Group: "booking", Delay: day})
	f.schedule("replacement", request{Group: "booking", Delay: 30 * time.Minute, Replace: true})
}

func (f *features) digests() {
	for _, d := range []struct{ key, zone, condition string }{
		{"digest-sent", "", "select from notification_outcomes o join notifications n on n.digest_id = o.id where o.status = 2 and n.id = $1"},
		{"digest-deferred", "Asia/Tokyo", "select from notification_queue where id = $1 and " + deferred},
	} {
		item := request{Recipient: d.key, Category: "quiet", TimeZone: d.zone, Digest: &notifyq.Digest{Key: "post-42", Window: time.Hour}}
		first := f.schedule(d.key+"-1", item)
		f.schedule(d.key+"-2", item)
		_, err := f.client.SendNow(f.ctx, first.ID, operator)
		check(err)
		f.until("exists ("+d.condition+")", first.ID)
	}
}

func fallback(channel notifyq.Channel) *notifyq.Fallback {
	return &notifyq.Fallback{After: tenMinutes, Channel: channel, Recipient: "+15550100", Payload: []byte(`{"text":"fallback"}`)}
}

func (f *features) fallbacks() {
	job := f.finish("SENT", "primary-sent", request{Fallback: fallback(notifyq.ChannelSMS)})
	f.ended("CANCELLED", job.FallbackID.String())
	job = f.finish("FAILED", "primary-failed", request{Recipient: "unknown", Fallback: fallback(notifyq.ChannelSMS)})
	f.ended("SENT", job.FallbackID.String())
}

// reference returns a payload that refers to stored content.
func (f *features) reference() []byte {
	id, err := f.client.ForTenant("acme").StoreContent(f.ctx, "Shared \"text\", 你好")
	check(err)
	return fmt.Appendf(nil, `{"text":{"$contentRef":%q}}`, id)
}

// scheduleJSON schedules with the SQL function.
func (f *features) scheduleJSON(key string) (id string) {
	n := f.complete(key, request{Group: "from-sql", Category: "quiet", TimeZone: "Europe/Lisbon"})
	check(f.pool.QueryRow(f.ctx, "select id::text from schedule_json($1)", map[string]any{
		"idempotencyKey": key, "tenant": n.Tenant, "recipient": n.Recipient, "channel": n.Channel, "payload": n.Payload,
		"group": n.Group, "category": n.Category, "timeZone": n.TimeZone,
	}).Scan(&id))
	return id
}

func (f *features) payloads() {
	f.finish("SENT", "sensitive-sent", request{Sensitive: true})
	f.finish("FAILED", "sensitive-failed", request{Sensitive: true, Recipient: "unknown"})
	f.finish("SENT", "reference-sent", request{Payload: f.reference()})
	f.finish("FAILED", "reference-failed", request{Payload: f.reference(), Recipient: "unknown"})
	f.ended("SENT", f.scheduleJSON("sql-sent"))
}

func (f *features) record(r notifyq.Report) {
	r.Provider = "gateway"
	_, err := f.client.RecordReports(f.ctx, []notifyq.Report{r})
	check(err)
}

func (f *features) reports() {
	for _, kind := range []notifyq.ReportKind{notifyq.ReportDelivered, notifyq.ReportBounced, notifyq.ReportComplained} {
		job := f.finish("SENT", "report-"+string(kind), request{Channel: "reported", Recipient: string(kind)})
		f.record(notifyq.Report{Kind: kind, JobID: job.ID, Code: "5.1.1", Detail: "the gateway's text"})
	}
	job := f.finish("DEAD_LETTERED", "report-settled", request{Channel: "reported", Recipient: "unsure", OnAmbiguous: notifyq.AmbiguousPark})
	f.record(notifyq.Report{Kind: notifyq.ReportDelivered, JobID: job.ID})
	f.ended("SENT", job.ID.String())
	f.record(notifyq.Report{Kind: notifyq.ReportStopped, EventID: "e-1", Channel: "reported", Address: "stopped@features.test"})

	response, err := http.Post("http://"+f.api.address+"/reports/generic", "application/json", strings.NewReader("{}")) // without the token
	check(err)
	check(response.Body.Close())
	f.until("exists (select from report_rejections)")
}

func (f *features) suppressions() {
	f.finish("SENT", "newsletter-sent", request{Category: "newsletter", Recipient: "reader"})
	f.kept.UnsubscribeToken = path.Base(f.mocks.link("reader@features.test"))
	f.finish("SENT", "newsletter-last", request{Category: "newsletter", Recipient: "former-reader"})
	response, err := http.PostForm("http://"+f.api.address+"/unsubscribe/"+path.Base(f.mocks.link("former-reader@features.test")), nil)
	check(err)
	check(response.Body.Close())
	f.finish("CANCELLED", "unsubscribed", request{Category: "newsletter", Recipient: "former-reader"})

	f.finish("SENT", "erased", request{Recipient: "forgotten", Group: "erasure", Category: "quiet"})
	entry := notifyq.Suppression{AllTenants: true, Channel: notifyq.ChannelEmail, Address: "forgotten@features.test"}
	_, err = f.client.Suppressions().Add(f.ctx, entry, operator)
	check(err)
	_, err = f.client.Erase(f.ctx, notifyq.EraseParams{Recipient: entry.Address, Operation: operator})
	check(err)
}

// The first provider refuses recipients named "moved", and the second one does not answer for "unsure".
func (f *features) routes() {
	f.finish("SENT", "route-sent", request{Channel: "routed"})
	f.finish("SENT", "route-failed-over", request{Channel: "routed", Recipient: "moved"})
	f.finish("DEAD_LETTERED", "route-parked", request{Channel: "routed", Recipient: "moved-unsure", OnAmbiguous: notifyq.AmbiguousPark})
	f.finish("SENT", "route-recovered", request{Channel: "routed"})
	f.queue("status = 0 and provider = 'backup_http' and unanswered > 0", "route-pinned", request{Channel: "routed", Recipient: "moved-unsure"})
}

var errThrottled = notifyq.WithScope(
	notifyq.WithCode(notifyq.SlowDown(errors.New("too many messages"), 10*time.Minute), "4.7.28"), notifyq.ScopeDestination)

// holds uses the library for what the binaries cannot do: errors with a scope, and Prepare.
func (f *features) holds() {
	ctx, stop := context.WithCancel(f.ctx)
	throttling := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, errThrottled
	})
	worker, err := notifyq.NewWorker(f.pool, notifyq.WorkerConfig{
		ID: "throttled", RecordEvents: true, PollInterval: 50 * time.Millisecond,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{"throttled": {Provider: throttling}},
		Prepare: func(_ context.Context, d *notifyq.Delivery) error {
			if strings.HasPrefix(d.Recipient, "skipped") {
				return notifyq.Skip("already_read")
			}
			return nil
		},
	})
	check(err)
	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()
	f.finish("CANCELLED", "skipped", request{Channel: "throttled"})
	f.queue("status = 0 and last_error is not null", "hold-cause", request{Channel: "throttled"})
	f.until("exists (select from holds where channel = 'throttled')")
	f.queue("status = 0 and subqueue <> ''", "hold-waiting", request{Channel: "throttled"})
	stop()
	check(<-ended)
}

// accounts leaves jobs of tenants whose providers are looked up at run time. The account of the tenant "busy" is throttled.
func (f *features) accounts() {
	account := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		switch {
		case d.Tenant == "busy":
			return notifyq.Receipt{}, notifyq.WithScope(notifyq.SlowDown(errors.New("too many messages"), tenMinutes), notifyq.ScopeTenant)
		case strings.HasPrefix(d.Recipient, "unknown"):
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("no such mailbox"))
		case strings.HasPrefix(d.Recipient, "unsure"):
			return notifyq.Receipt{}, notifyq.AmbiguousResponse(errors.New("internal error"))
		}
		return notifyq.Receipt{}, nil
	})
	route := &notifyq.Route{LookUp: func(context.Context, string) (notifyq.Provider, error) { return account, nil }}

	worker, err := notifyq.NewWorker(f.pool, notifyq.WorkerConfig{
		ID:           "accounts",
		RecordEvents: true,
		PollInterval: 50 * time.Millisecond,
		Retry:        notifyq.RetryPolicy{BaseDelay: 3 * tenMinutes, MaxDelay: 3 * tenMinutes},
		Providers:    map[notifyq.Channel]notifyq.ProviderConfig{"own": {Route: route}},
	})
	check(err)

	ctx, stop := context.WithCancel(f.ctx)
	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()

	const retrying = "status = 0 and last_error is not null"
	f.finish("SENT", "account-sent", request{Channel: "own"})
	for _, kind := range []notifyq.ReportKind{notifyq.ReportDelivered, notifyq.ReportBounced, notifyq.ReportComplained} {
		job := f.finish("SENT", "account-"+string(kind), request{Channel: "own"})
		f.record(notifyq.Report{Kind: kind, JobID: job.ID, Code: "5.1.1"})
	}
	f.finish("FAILED", "account-failed", request{Channel: "own", Recipient: "unknown"})
	f.queue(retrying, "account-pinned", request{Channel: "own", Recipient: "unsure"})
	f.queue(retrying, "account-held", request{Channel: "own", Tenant: "busy"})
	f.until("exists (select from holds where tenant = 'busy')")

	stop()
	check(<-ended)
}

func (f *features) tenants() {
	f.schedule("tenant-paused", request{Tenant: "paused"})
	f.finish("SENT", "quota-sent", request{Tenant: "metered"})
	job := f.schedule("quota-in-flight", request{Tenant: "metered", Recipient: "stuck"})
	f.until("exists (select from quota_reservations where job_id = $1)", job.ID)
}

// safeguards uses all of a budget but its reserve. It also ends a job that has expired, and one whose recipient is not allowed.
func (f *features) safeguards() {
	f.finish("SENT", "budget-sent", request{Channel: "budgeted"})
	f.finish("SENT", "budget-sent-globex", request{Channel: "budgeted", Tenant: "globex"})
	job := f.schedule("budget-in-flight", request{Channel: "budgeted", Recipient: "stuck"})
	f.until("exists (select from quota_reservations where job_id = $1)", job.ID)
	f.finish("FAILED", "expiry-ended", request{Channel: "unserved", Category: "instant"})
	f.finish("FAILED", "not-allowed", request{Channel: "restricted"})
}

func (f *features) webhooks() {
	job := f.finish("SENT", "webhook-sent", request{Tenant: "hooked", Channel: "reported", Group: "hooks", Category: "quiet"})
	f.record(notifyq.Report{Kind: notifyq.ReportDelivered, JobID: job.ID})
	f.finish("FAILED", "webhook-failed", request{Tenant: "hooked", Recipient: "unknown"})
	f.until(`(select count(*) from webhook_deliveries where published_at is not null) = 3
		and exists (select from webhook_deliveries where parked_at is not null)
		and exists (select from tenant_endpoints where disabled_at is not null)
		and exists (select from tenant_endpoints where failures > 0 and disabled_at is null)`)
}

// The worker keeps the oldest frontJobs that a limit refuses due, and moves the others to a waitlist.
const frontJobs, waitlistedJobs = 18, 6

func pacedKey(i int) string { return fmt.Sprintf("paced-%02d", i) }

func (f *features) waitlist() {
	paced := request{Category: "paced", Recipient: "paced"}
	f.finish("SENT", pacedKey(0), paced)
	check(pgx.BeginFunc(f.ctx, f.pool, func(tx pgx.Tx) error {
		for i := range frontJobs + waitlistedJobs {
			if _, err := f.client.ScheduleTx(f.ctx, tx, f.complete(pacedKey(1+i), paced)); err != nil {
				return err
			}
		}
		return nil
	}))
	f.until(`(select count(*) from notification_queue q join category_usage u on u.keep_until = q.next_attempt_at
		where u.limit_key = $1) = $2`, uuid.Nil, waitlistedJobs)
}

// leaveWaitlist cancels the jobs ahead of the waitlist. Only a worker that reads the waitlist then sends a job at the next opening.
func (f *features) leaveWaitlist() {
	for i := range frontJobs {
		_, err := f.client.ForTenant("acme").CancelByKey(f.ctx, pacedKey(1+i), notifyq.Operation{Actor: "ops"})
		check(err)
	}
}

// startPurge gives a tenant a user and a sender, and starts to purge it.
func (f *features) startPurge(tenant string) {
	_, err := f.client.TenantSenders().Set(f.ctx, tenant, []string{"mail@" + tenant + ".test"}, operator)
	check(err)
	people, err := users.New(f.pool, f.client, users.Config{})
	check(err)
	check(people.ForTenant(tenant).Put(f.ctx, userWithEmail("gus", "gus")))
	_, err = f.client.PurgeTenant(f.ctx, tenant, operator)
	check(err)
}

// purge finishes a purge, which keeps only the owner of the tenant's job.
func (f *features) purge() {
	job, err := f.client.Schedule(f.ctx, request{
		IdempotencyKey: "purged", Tenant: "purged", Channel: notifyq.ChannelEmail, Recipient: "purged@features.test", Payload: []byte(`{}`),
	})
	check(err)
	f.ended("SENT", job.ID.String())
	f.startPurge("purged")
	f.until("exists (select from tenant_purges where finished_at is not null) and exists (select from job_owners)")
}

// requestEvents turns request events on. No later worker has the option, so the jobs that end later wait for their events.
// The receiver is gone, so the events are parked. In the other eras, the next relay redrives such events after ten seconds.
func (f *features) requestEvents() {
	check(f.people.Put(f.ctx, users.User{ID: "rita", Addresses: map[notifyq.Channel]string{"requested": "rita@features.test"}}))
	worker := f.worker("gone", "CHANNELS=requested", "REQUEST_EVENTS=true", "USERS=true", "PUBLIC_URL="+publicURL,
		"PROVIDER_TIMEOUT_MS=30000", "JOB_VISIBILITY_TIMEOUT_SECONDS=60")
	f.until("exists (select from worker_options where name = 'request_events')")
	f.finish("SENT", "request-sent", request{Channel: "requested", User: "rita", Recipient: "rita"})
	f.until("exists (select from outbox_events where user_id is not null and parked_reason = 'disabled')")
	worker.stop()
}

// hang cancels jobs that the worker is delivering.
func (f *features) hang() {
	acme := f.client.ForTenant("acme")
	f.queue("status = 1", "sensitive-in-flight", request{Sensitive: true, Channel: notifyq.ChannelSMS, Recipient: "stuck"})
	f.queue("status = 1", "cancelled-in-flight", request{Channel: notifyq.ChannelPush, Recipient: "stuck"})
	_, err := acme.CancelByKey(f.ctx, "cancelled-in-flight", notifyq.Operation{Actor: "ops"})
	check(err)
	_, err = acme.Group("cancelled").Cancel(f.ctx, notifyq.Operation{Actor: "ops"})
	check(err)
}

// leaveWaiting schedules jobs that only the next release's workers see. No worker serves the channel "unserved".
func (f *features) leaveWaiting() {
	item := request{Recipient: "digest", Digest: &notifyq.Digest{Key: "post-43", Window: tenMinutes}}
	f.schedule("digest-waiting-1", item)
	f.schedule("digest-waiting-2", item)
	f.schedule("daytime-waiting", request{Category: "quiet"})
	f.schedule("night-waiting", request{Category: "quiet", TimeZone: "Asia/Tokyo"})
	f.schedule("override-waiting", request{Tenant: "globex", Category: "limited", Recipient: "limit"})
	f.schedule("group-waiting", request{Group: "paused"})
	f.schedule("primary-waiting", request{Fallback: fallback("unserved")})
	f.schedule("primary-overdue", request{Channel: "unserved", Fallback: fallback(notifyq.ChannelSMS)})
	f.schedule("sensitive-waiting", request{Sensitive: true})
	f.schedule("reference-waiting", request{Payload: f.reference()})
	f.schedule("large-waiting", request{Payload: fmt.Appendf(nil, `{"subject":"Invoice","text":%q}`, strings.Repeat("0123456789", 6560))})
	f.scheduleJSON("sql-waiting")
	f.schedule("bounced-waiting", request{Channel: "reported", Recipient: "bounced"})
	f.schedule("complained-waiting", request{Channel: "reported", Recipient: "complained"})
	f.schedule("complained-essential", request{Channel: "reported", Recipient: "complained", Category: "login"})
	f.schedule("newsletter-waiting", request{Category: "newsletter", Payload: []byte(`{"text":"{{unsubscribe_url}}"}`)})
	f.schedule("unsubscribed-waiting", request{Category: "newsletter", Recipient: "former-reader"})
	f.schedule("erased-waiting", request{Recipient: "Forgotten"})
	f.schedule("route-waiting", request{Channel: "routed"})
	f.schedule("quota-waiting", request{Tenant: "metered"})
	f.schedule("webhook-waiting", request{Tenant: "hooked"})
	f.schedule("budget-waiting", request{Channel: "budgeted"})
	f.schedule("budget-reserve", request{Channel: "budgeted", Priority: notifyq.PriorityHigh})
	f.schedule("expiry-waiting", request{Category: "code"})
	f.schedule("expiry-own", request{Category: "code", ExpiresAt: lastWrite.Add(day)})
	f.schedule("expiry-override", request{Category: "code", Tenant: "globex"})

	redrive, err := f.client.StartRedrive(f.ctx, notifyq.StartRedriveParams{
		Status: notifyq.StatusFailed, Tenant: "hooked", ErrorContains: "422", CreatedSince: lastWrite.Add(-day), PerSecond: 100,
		Operation: operator,
	})
	check(err)
	_, err = f.client.PauseRedrive(f.ctx, redrive.ID, operator)
	check(err)
}
