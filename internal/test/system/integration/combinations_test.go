package integration

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

// The tests in combinations*_test.go combine features. They drive the public API, and simulate time where they can.

const (
	annMail  = "ann@example.test"
	annPhone = "+14155550100"
)

type requestEdit = func(*notifyq.Notification)

// stage is a schema with a client that has the default settings, and a fake provider for email, SMS and push.
type stage struct {
	*bundle
	cfg  notifyq.WorkerConfig
	fake notifyqtest.Provider
	// answers decides the fake provider's calls by channel. The default is to accept. Change it only between runs.
	answers map[notifyq.Channel]func(notifyq.Delivery) error
}

func newStage(t *testing.T) *stage {
	t.Helper()
	s := &stage{bundle: newBundle(t), answers: map[notifyq.Channel]func(notifyq.Delivery) error{}}
	s.client = s.newClient(s.Pool, notifyq.ClientConfig{MaxAttempts: notifyq.DefaultMaxAttempts})
	s.fake.Answer = func(d notifyq.Delivery) (notifyq.Receipt, error) {
		if answer := s.answers[d.Channel]; answer != nil {
			return notifyq.Receipt{}, answer(d)
		}
		return notifyq.Receipt{}, nil
	}
	s.cfg = notifyq.WorkerConfig{Schema: s.Schema, Logger: s.logs.logger(), Providers: map[notifyq.Channel]notifyq.ProviderConfig{
		"EMAIL": {Provider: &s.fake}, "SMS": {Provider: &s.fake}, "PUSH": {Provider: &s.fake},
	}}
	t.Cleanup(func() { // so that the schema can be reused
		_, err := s.Pool.Exec(context.WithoutCancel(t.Context()), s.sql(`drop table if exists @notifyqtest_advances`))
		require.NoError(t, err)
	})
	return s
}

// eachOnStage runs test in parallel for each case, on a stage of its own.
func eachOnStage[C any](t *testing.T, cases map[string]C, test func(t *testing.T, s *stage, c C)) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newStage(t), c)
		})
	}
}

// request schedules an email to Ann, for the tenant "shop" and in the category "news".
func (s *stage) request(edits ...requestEdit) uuid.UUID {
	s.t.Helper()
	return s.requests(1, edits...)[0]
}

func (s *stage) requests(n int, edits ...requestEdit) (ids []uuid.UUID) {
	s.t.Helper()
	ns := make([]notifyq.Notification, n)
	for i := range ns {
		ns[i] = email(fmt.Sprint("request-", s.keys.Add(1)))
		ns[i].Tenant = "shop"
		ns[i].Category = "news"
		ns[i].Recipient = annMail
		ns[i].Payload = fmt.Appendf(nil, `{"subject":"Hello","text":%q}`, ns[i].IdempotencyKey)
		for _, edit := range edits {
			edit(&ns[i])
		}
	}
	results, err := s.client.ScheduleMany(s.t.Context(), ns)
	require.NoError(s.t, err)
	for _, r := range results {
		require.NoError(s.t, r.Err)
		ids = append(ids, r.ID)
	}
	return ids
}

// requestPair schedules an email with an SMS as its fallback.
func (s *stage) requestPair(after time.Duration, edits ...requestEdit) (primary, fallback uuid.UUID) {
	s.t.Helper()
	primary = s.request(append([]requestEdit{orSMSAfter(after)}, edits...)...)
	return primary, s.job(primary).FallbackID
}

func orSMSAfter(d time.Duration) requestEdit {
	return func(n *notifyq.Notification) {
		n.Fallback = &notifyq.Fallback{After: d, Channel: "SMS", Recipient: annPhone, Payload: []byte(`{"text":"Hello"}`)}
	}
}

func asSMS(n *notifyq.Notification) {
	n.Channel = "SMS"
	n.Recipient = annPhone
	n.Payload = []byte(`{"text":"Hello"}`)
}

func asSMSOrEmail(n *notifyq.Notification) {
	n.Fallback = &notifyq.Fallback{After: time.Hour, Channel: n.Channel, Recipient: n.Recipient, Payload: n.Payload}
	asSMS(n)
}

func inCampaign(n *notifyq.Notification) { n.Group = "campaign" }

func toNewPerson(n *notifyq.Notification) { n.Recipient = n.IdempotencyKey + "@example.test" }

// answer makes every call on a channel return err.
func (s *stage) answer(channel notifyq.Channel, err error) {
	s.answers[channel] = func(notifyq.Delivery) error { return err }
}

// busyFor is a refusal that is retried after d. RunDue skips any other backoff.
func busyFor(d time.Duration) error { return notifyq.RetryAfter(errNo, d) }

// unknownFor is an error that leaves the outcome unknown, and is retried after d.
func unknownFor(d time.Duration) error {
	return notifyq.RetryAfter(notifyq.AmbiguousResponse(errNo), d)
}

func (s *stage) advance(d time.Duration) {
	s.t.Helper()
	if d > 0 {
		require.NoError(s.t, notifyqtest.Advance(s.t.Context(), s.Pool, s.Schema, d))
	}
}

// advanceToHour advances to the next start of that hour in UTC, by which quotas and quietAtNight apply.
func (s *stage) advanceToHour(hour int) {
	s.t.Helper()
	now, err := notifyqtest.Now(s.t.Context(), s.Pool, s.Schema)
	require.NoError(s.t, err)
	s.advance((now.Truncate(day).Add(time.Duration(hour)*time.Hour).Sub(now) + day) % day)
}

func quietAtNight() notifyq.Policy {
	return notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{{From: "22:00", Until: "08:00"}}}
}

// after advances the time, runs the due jobs, and returns the channels of the fake provider's new calls. If channels are
// given, only they have a worker.
func (s *stage) after(d time.Duration, only ...notifyq.Channel) (called []string) {
	s.t.Helper()
	s.advance(d)
	cfg, before := s.cfg, len(s.fake.Deliveries())
	if only != nil {
		cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{}
		for _, channel := range only {
			cfg.Providers[channel] = s.cfg.Providers[channel]
		}
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	require.NoError(s.t, notifyqtest.RunDue(ctx, s.Pool, dbtest.WithMargins(cfg)))
	for _, d := range s.fake.Deliveries()[before:] {
		called = append(called, string(d.Channel))
	}
	return called
}

// expectCalls requires the result of after.
func (s *stage) expectCalls(after time.Duration, channels ...string) {
	s.t.Helper()
	require.Equal(s.t, channels, s.after(after), "the calls after %v", after)
}

// startWorker starts an ordinary worker, for what RunDue leaves out: circuit breakers, retry time and slow maintenance.
func (s *stage) startWorker() *runningWorker {
	s.t.Helper()
	cfg := s.cfg
	cfg.Client = s.client
	cfg.Providers = maps.Clone(cfg.Providers)
	cfg.ShutdownTimeout = patience
	cfg.PollInterval, cfg.RecoveryInterval = 50*time.Millisecond, 200*time.Millisecond
	now, err := notifyqtest.Now(s.t.Context(), s.Pool, s.Schema)
	require.NoError(s.t, err)
	tune(&cfg, func(o *testmode.Options) { o.Advanced = time.Until(now) })
	return s.start(cfg)
}

// expectJob requires a job's status and reason, such as "CANCELLED replaced" or "PENDING".
func (s *stage) expectJob(id uuid.UUID, want string) {
	s.t.Helper()
	job := s.job(id)
	got := string(job.Status)
	if job.Reason != "" {
		got += " " + job.Reason
	}
	require.Equal(s.t, want, got, "the %s job", job.Channel)
}

func (s *stage) awaitEnd(id uuid.UUID) notifyq.Job {
	s.t.Helper()
	return s.awaitJob(id, func(j notifyq.Job) bool { return j.Status.Terminal() })
}

func (s *stage) ok(err error) {
	s.t.Helper()
	require.NoError(s.t, err)
}

// errorOf drops a call's result.
func errorOf[T any](_ T, err error) error { return err }

// report records a report. Unlike recordReports, a provider can call it.
func (s *stage) report(id uuid.UUID, kind notifyq.ReportKind) {
	if _, err := s.client.RecordReports(s.t.Context(), []notifyq.Report{reportOf(id, kind)}); err != nil {
		s.t.Errorf("record a report: %v", err)
	}
}

func (s *stage) suppress(channel notifyq.Channel, address string, reason notifyq.SuppressionReason) {
	s.t.Helper()
	entry := notifyq.Suppression{Tenant: "shop", Channel: channel, Address: address, Reason: reason}
	s.ok(errorOf(s.client.Suppressions().Add(s.t.Context(), entry, operator)))
}

func (s *stage) setDailyQuota(channel notifyq.Channel, n int64) {
	s.t.Helper()
	s.limitTenant("shop", notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{channel: {Daily: n}}})
}

func (s *stage) billed() (jobs int) {
	s.t.Helper()
	for _, u := range s.usageOf(s.client, notifyq.UsageParams{Tenant: "shop"}) {
		jobs += int(u.Sent)
	}
	return jobs
}

// vendorServer returns the URL of a local server that gives every request the same JSON response. seen may be nil.
func vendorServer(t *testing.T, status int, body string, seen func(*http.Request)) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if seen != nil {
			seen(r)
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// pauseSwitch pauses or resumes the jobs that request schedules with inCampaign.
type pauseSwitch func(s *stage, paused bool)

func switchGroup(s *stage, paused bool) {
	if group := s.client.ForTenant("shop").Group("campaign"); paused {
		s.ok(group.Pause(s.t.Context(), operator))
	} else {
		s.ok(group.Resume(s.t.Context(), operator))
	}
}

func switchTenant(s *stage, paused bool) { s.limitTenant("shop", notifyq.TenantLimits{Paused: paused}) }

func switchChannels(s *stage, paused bool) {
	for channel := range s.cfg.Providers {
		if paused {
			s.ok(s.client.PauseChannel(s.t.Context(), channel, operator))
		} else {
			s.ok(s.client.ResumeChannel(s.t.Context(), channel, operator))
		}
	}
}
