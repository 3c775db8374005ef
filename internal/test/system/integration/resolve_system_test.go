package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/templates"
)

func renderAnything(_ context.Context, d *notifyq.Delivery) error {
	d.Payload = []byte(`{"text":"rendered"}`)
	return nil
}

// The other jobs are scheduled last. They must be sent before the whole backlog has been claimed once.
func TestSystemABacklogThatWaitsForAHookDelaysNoOtherJob(t *testing.T) {
	t.Parallel()
	const backlog = 3000
	hang := make(chan struct{})
	t.Cleanup(func() { close(hang) })
	for name, c := range map[string]struct {
		job     func(*notifyq.Notification)
		resolve func(context.Context, []*notifyq.Target) error
		prepare func(context.Context, *notifyq.Delivery) error
		problem string
	}{
		"no Resolve": {job: toUser("ann"), problem: "critical jobs_unresolved"},
		"no Prepare": {job: withTemplate, problem: "critical jobs_unrendered"},
		"failing":    {job: toUser("ann"), problem: "warning jobs_unresolved", resolve: func(context.Context, []*notifyq.Target) error { return errors.New("down") }},
		"unrendered": {job: withTemplate, problem: "warning jobs_unrendered", prepare: func(context.Context, *notifyq.Delivery) error { return nil }},
		"hanging": {job: toUser("ann"), resolve: func(_ context.Context, targets []*notifyq.Target) error {
			if targets[0].User == "ann" {
				<-hang
			}
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.scheduleMany(backlog, c.job)
			others := b.scheduleMany(20)
			if name == "hanging" {
				others = append(others, b.schedule(toUser("bob"), withPriority(notifyq.PriorityHigh)))
			}
			cfg := b.resolving(nil)
			cfg.Resolve, cfg.Prepare = c.resolve, c.prepare
			b.exec(`update @notification_queue set updated_at = '2020-01-01'`)
			w := b.start(cfg)
			b.awaitCount(notifyq.StatusSent, len(others))
			require.NotZero(t, b.count(`@notification_queue where updated_at = '2020-01-01'`))
			if c.problem != "" {
				b.awaitJob(others[0], func(notifyq.Job) bool {
					h, err := b.client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
					require.NoError(t, err)
					return len(h.Problems) > 0 && fmt.Sprint(h.Problems[0].Level, " ", h.Problems[0].Code) == c.problem
				})
			}
			require.NoError(t, w.drain())
			require.Equal(t, backlog, b.count(`@notification_queue where status = 0 and attempt_count = 0`))
		})
	}
}

func TestSystemAnotherWorkerGetsTheJobsThatOneCannotSend(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	item := b.schedule(withTemplate, func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
	b.reachDeadline(item)
	user, templated := b.schedule(toUser("ann")), b.schedule(withTemplate)
	cfg := b.fallbackConfig(echoPayload)
	cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return nil }
	b.start(cfg)
	ids := []uuid.UUID{templated, b.await(item, notifyq.StatusCancelled).DigestID}
	b.awaitPolicyCause(user, notifyqtype.CauseUnresolved)
	for _, id := range ids {
		b.awaitPolicyCause(id, notifyqtype.CauseUnrendered)
	}
	cfg.Prepare, cfg.Resolve = renderAnything, eachTarget(func(*notifyq.Target) {})
	cfg.PollInterval = 10 * time.Millisecond
	b.start(cfg)
	for _, id := range append(ids, user) {
		job := b.await(id, notifyq.StatusSent)
		require.Contains(t, job.ProviderID, "rendered")
		require.Equal(t, 1, job.AttemptCount)
	}
}

func TestSystemAnOldResultOfResolveIsNotUsed(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var prepared atomic.Bool
	optedOut, other := b.schedule(toUser("ann")), b.schedule(toUser("bob"))
	cfg := b.resolving(func(target *notifyq.Target) {
		if prepared.Load() && target.ID == optedOut {
			target.Unreachable = notifyq.UnreachablePreference
		}
	})
	cfg.Prepare = func(context.Context, *notifyq.Delivery) error {
		prepared.Store(true)
		time.Sleep(presend.MaxAge) // the result ages in real time, and a longer delay changes nothing
		return nil
	}
	b.start(cfg)
	b.requireUnreachable(optedOut, notifyq.UnreachablePreference)
	b.await(other, notifyq.StatusSent)
}

func TestSystemAHookThatIgnoresItsTimeoutUsesNoAttemptOrRetryTime(t *testing.T) {
	t.Parallel()
	b, hang := newBundle(t), make(chan struct{})
	defer close(hang)
	id := b.schedule(toUser("ann"))
	first := b.config(provider(func(notifyq.Delivery) error { return notifyq.RetryAfter(errors.New("busy"), time.Hour) }))
	first.Resolve = eachTarget(func(*notifyq.Target) {})
	b.runDue(first)
	require.NoError(t, notifyqtest.Advance(t.Context(), b.Pool, b.Schema, 48*time.Hour))
	var hung, failed atomic.Bool
	cfg := b.config(provider(func(notifyq.Delivery) error {
		if failed.CompareAndSwap(false, true) {
			return notifyq.NotSent(errors.New("busy"))
		}
		return nil
	}))
	cfg.Resolve = eachTarget(func(*notifyq.Target) {
		if hung.CompareAndSwap(false, true) {
			<-hang
		}
	})
	b.start(cfg)
	b.awaitPolicyCause(id, notifyqtype.CauseUnresolved)
	b.reachDeadline(id)
	require.Equal(t, 3, b.await(id, notifyq.StatusSent).AttemptCount)
}

func TestSystemJobsWithAUserProbeAnOpenCircuit(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var repaired atomic.Bool
	ids := b.scheduleMany(40, toUser("ann"))
	cfg := b.config(provider(func(notifyq.Delivery) error {
		if repaired.Load() {
			return nil
		}
		return notifyq.Unavailable(errors.New("down"))
	}))
	cfg.Resolve = eachTarget(func(*notifyq.Target) {})
	tune(&cfg, func(o *testmode.Options) { o.Cooldown = 100 * time.Millisecond })
	b.start(cfg)
	b.awaitJob(ids[0], func(notifyq.Job) bool { return b.count(`@holds`) > 0 })
	repaired.Store(true)
	b.awaitCount(notifyq.StatusSent, len(ids))
}

func (b *bundle) requireUnreachable(id uuid.UUID, code string) {
	b.t.Helper()
	job := b.await(id, notifyq.StatusCancelled)
	require.Equal(b.t, [2]string{notifyq.ReasonUnreachable, code}, [2]string{job.Reason, job.ErrorCode})
}

func TestSystemResolveFreesTheSlotsOfTheOldAddress(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids, cfg := b.scheduleMany(2, toUser("ann")), b.resolving(func(*notifyq.Target) {})
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	b.runDue(cfg)
	require.Equal(t, notifyq.StatusPending, b.job(ids[1]).Status)
	b.reachDeadline(ids[1])
	cfg.Resolve = eachTarget(moveMail)
	b.runDue(cfg)
	require.Equal(t, newAddress, b.job(ids[1]).ProviderID)
	require.Equal(t, 2, one[int](b, `select count(distinct limit_key) from @rate_limit_reservations`))
}

func TestSystemUnreachableJobsAndTheirFallbacks(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.startRequestEvents()
	cases := map[string]notifyq.Status{
		notifyq.UnreachableNoContact: notifyq.StatusSent, notifyq.UnreachableAddressChanged: notifyq.StatusSent,
		notifyq.UnreachablePreference: notifyq.StatusCancelled, notifyq.UnreachableErased: notifyq.StatusCancelled, "banned": notifyq.StatusCancelled,
	}
	primaries := map[string]uuid.UUID{}
	for code := range cases {
		primaries[code], _ = b.scheduleWithFallback(toUser(code), func(n *notifyq.Notification) { n.Sensitive = code == notifyq.UnreachableAddressChanged })
	}
	b.runDue(b.resolving(func(target *notifyq.Target) {
		moveMail(target)
		if target.Channel == notifyq.ChannelEmail && target.User != notifyq.UnreachableAddressChanged {
			target.Unreachable = target.User
		}
	}))
	b.publishRequests(100)
	for code, status := range cases {
		id := primaries[code]
		b.requireUnreachable(id, code)
		job := b.job(id)
		require.Equal(t, oldAddress, job.Recipient)
		require.Zero(t, job.AttemptCount)
		require.Equal(t, status, b.job(job.FallbackID).Status, code)
		_, cause := b.causes(id, notifyqtype.CauseCancelled)
		require.Contains(t, cause.Text, "("+code+")")
	}
	b.requireOutcomes(primaries["banned"], "cancelled/unreachable")
	b.requireOutcomes(primaries[notifyq.UnreachableNoContact], "sent/")
}

func TestSystemAPreferenceStopsTheFallbackOfAHeldOrFailedPrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	want := map[uuid.UUID]string{}
	for code, reason := range map[string]string{notifyq.UnreachablePreference: notifyq.ReasonFallbackUnused, notifyq.UnreachableNoContact: ""} {
		for _, failed := range []bool{false, true} {
			primary, fallback := b.scheduleWithFallback(toUser(code))
			want[fallback] = reason
			if failed {
				b.end(notifyq.StatusFailed, "refused", primary)
			}
			b.reachDeadline(fallback)
		}
	}
	cfg := b.fallbackConfig(nil) // no worker sends the primaries
	cfg.Resolve = eachTarget(func(target *notifyq.Target) {
		if target.Channel == notifyq.ChannelEmail {
			target.Unreachable = target.User
		}
	})
	b.runDue(cfg)
	for id, reason := range want {
		job := b.job(id)
		require.Equal(t, []any{reason, reason == ""}, []any{job.Reason, job.Status == notifyq.StatusSent})
	}
}

func TestSystemADigestIsSplitWhereItsAttachmentsWouldFail(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"t/email.tmpl": {Data: []byte(`{{define "subject"}}s{{end}}{{define "text"}}t{{end}}`)},
	}})
	require.NoError(t, err)
	for key, items := range map[string]int{"": 25, "qr": 2} {
		for i := range items {
			b.schedule(func(n *notifyq.Notification) {
				n.Digest = &notifyq.Digest{Key: key, Window: time.Hour}
				n.Payload = fmt.Appendf(nil, `{"$notifyqTemplate":{"name":"t"},"attachments":[{"name":"%d.png","cid":%q,"content":"YQ=="}]}`, i, key)
			})
		}
	}
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	cfg := b.config(notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		mail, err := message.ParseEmail(d.Payload)
		return notifyq.Receipt{ProviderID: fmt.Sprint(len(mail.Attachments))}, err
	}))
	cfg.Prepare = set.Prepare
	b.runDue(cfg)
	require.Equal(t, []string{"1", "1", "20", "5"},
		one[[]string](b, `select array_agg(provider_id order by provider_id) from @notification_outcomes where status = 2`))
}

func TestSystemEveryFormOfPayloadIsRenderedAfterAMoveAndARedrive(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"welcome/email.tmpl": {Data: []byte(`{{define "subject"}}s{{end}}{{define "text"}}{{truncate 3 .Data.body}}{{end}}`)},
		"welcome/sms.tmpl":   {Data: []byte(`{{truncate 3 .Data.body}}`)},
	}})
	require.NoError(t, err)
	var checks notifyq.ClientConfig
	set.Attach(&checks)
	client := b.newClient(b.Pool, checks)
	var ids, fallbacks []uuid.UUID
	for _, body := range []string{`"xxxx"`, `"` + strings.Repeat("x", 70_000) + `"`, `{"$contentRef":"` + b.storeContent("xxxx") + `"}`} {
		n := email(uuid.NewString())
		n.User, n.Payload = "ann", []byte(strings.Replace(string(templatePayload(body)), "body", "other", 1))
		_, err := client.Schedule(t.Context(), n)
		require.ErrorContains(t, err, ".Data.body is missing")
		n.Payload = templatePayload(body)
		s, err := client.Schedule(t.Context(), n)
		require.NoError(t, err)
		ids = append(ids, s.ID)
		if len(body) < 70_000 { // the limit of SMS
			n.IdempotencyKey, n.Sensitive = uuid.NewString(), true
			n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelSMS, Recipient: "+14155550123", Payload: n.Payload}
			s, err = client.Schedule(t.Context(), n)
			require.NoError(t, err)
			fallbacks = append(fallbacks, s.Job.FallbackID)
		}
	}
	var refusing atomic.Bool
	var texts atomic.Int64
	send := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		want := map[notifyq.Channel]string{notifyq.ChannelEmail: `"text":"xx…"}`, notifyq.ChannelSMS: `"text":"xxx"}`}
		if !strings.HasSuffix(string(d.Payload), want[d.Channel]) {
			t.Errorf("unexpected payload %.100s", d.Payload)
		}
		if d.Channel == notifyq.ChannelSMS {
			texts.Add(1)
		} else if refusing.Load() {
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("refused"))
		}
		return notifyq.Receipt{ProviderID: d.Recipient}, nil
	})
	cfg := b.config(send)
	cfg.Providers[notifyq.ChannelSMS] = notifyq.ProviderConfig{Provider: send}
	cfg.Prepare, cfg.Resolve = set.Prepare, eachTarget(func(*notifyq.Target) {})
	refusing.Store(true)
	b.runDue(cfg)
	require.EqualValues(t, len(fallbacks), texts.Load())
	for _, id := range ids {
		_, err := b.client.Redrive(t.Context(), id, operator)
		require.NoError(t, err)
	}
	refusing.Store(false)
	cfg.Resolve = eachTarget(moveMail)
	b.runDue(cfg)
	for _, id := range ids {
		require.Equal(t, newAddress, b.job(id).ProviderID)
	}
}

func TestSystemAJobInDoubtNeverMoves(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var calls atomic.Int64
	moved, respelled := b.schedule(toUser("ann")), b.schedule(toUser("bob"), func(n *notifyq.Notification) { n.Sensitive = true })
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if d.Key == respelled {
			return nil
		}
		calls.Add(1)
		return notifyq.Ambiguous(errors.New("no response"))
	}))
	cfg.Resolve = eachTarget(func(target *notifyq.Target) {
		if target.ID == respelled {
			target.Recipient = "Bob <U@example.test>"
		} else if calls.Load() > 0 {
			moveMail(target)
		}
	})
	b.runDue(cfg)
	b.requireUnreachable(moved, notifyq.UnreachableAddressChanged)
	require.EqualValues(t, 1, calls.Load())
	require.Equal(t, notifyq.StatusSent, b.job(respelled).Status)
}

func TestSystemALateReportDoesNotSuppressTheNewAddress(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var refused atomic.Bool
	id := b.schedule(toUser("ann"))
	cfg := b.config(notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		if refused.CompareAndSwap(false, true) {
			return notifyq.Receipt{}, notifyq.NotSent(errors.New("busy"))
		}
		return notifyq.Receipt{ProviderID: "second"}, nil
	}))
	cfg.Resolve = eachTarget(func(target *notifyq.Target) {
		if refused.Load() {
			moveMail(target)
		}
	})
	b.runDue(cfg)
	require.Equal(t, newAddress, b.job(id).Recipient)
	suppressed := func(r notifyq.Report) (addresses []string) {
		r.Provider, r.JobID = "p", id
		b.recordReports(r)
		for _, s := range b.findSuppressions(notifyq.SuppressionFilter{}) {
			addresses = append(addresses, s.Address)
		}
		return addresses
	}
	require.Empty(t, suppressed(notifyq.Report{Kind: notifyq.ReportBounced, ProviderID: "first"}))
	require.Equal(t, []string{oldAddress}, suppressed(notifyq.Report{Kind: notifyq.ReportBounced, Address: oldAddress}))
	require.Contains(t, suppressed(notifyq.Report{Kind: notifyq.ReportComplained, ProviderID: "second"}), newAddress)
}

func TestSystemResolveCannotSpinAJobOrUndoAnErasure(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var calls atomic.Int64
	spinning, erased := b.schedule(toUser("ann")), b.schedule(toUser("bob"), func(n *notifyq.Notification) { n.Recipient = "bob@example.test" })
	cfg := b.resolving(func(target *notifyq.Target) {
		if target.ID == spinning {
			target.Recipient = fmt.Sprintf("%d@example.org", calls.Add(1))
			return
		}
		moveMail(target)
		if b.job(erased).Status == notifyq.StatusProcessing {
			_, _ = b.client.CancelByKey(t.Context(), target.IdempotencyKey, operator) // as an erasure does first
		}
	})
	b.runDue(cfg)
	require.EqualValues(t, 2, calls.Load())
	b.awaitPolicyCause(spinning, notifyqtype.CauseUnresolved)
	require.Equal(t, "bob@example.test", b.await(erased, notifyq.StatusCancelled).Recipient)
}

func TestSystemResolveSetsTheLinkAndTheTimeZone(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const link = "https://example.com/preferences?u=1&c=news"
	hour := time.Duration(time.Now().UTC().Hour()) * time.Hour
	at := func(d time.Duration) string { return time.Time{}.Add(hour + d + 24*time.Hour).Format("15:04") }
	b.setNews(notifyq.Policy{Unsubscribe: true, TimeZone: "UTC", QuietHours: []notifyq.QuietHours{{From: at(-2 * time.Hour), Until: at(3 * time.Hour)}}})
	require.NoError(t, b.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true}, operator))
	in := func(category, zone string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Category, n.TimeZone = category, zone }
	}
	awake, asleep := b.schedule(toUser("Asia/Tokyo"), in("news", "UTC")), b.schedule(toUser("UTC"), in("news", "Asia/Tokyo"))
	item := b.schedule(toUser("Asia/Tokyo"), in("news", "UTC"), func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
	b.reachDeadline(item)
	login := b.schedule(toUser("UTC"), in("login", ""))
	b.runDue(b.resolving(func(target *notifyq.Target) {
		target.TimeZone, target.UnsubscribeURL = target.User, link
		if target.Essential != (target.ID == login) {
			t.Errorf("unexpected target %+v", target)
		}
	}))
	require.Equal(t, oldAddress+" "+link, b.job(awake).ProviderID)
	require.Equal(t, oldAddress+" "+link, b.job(b.job(item).DigestID).ProviderID)
	require.Equal(t, oldAddress, b.job(login).ProviderID)
	b.awaitPolicyCause(asleep, notifyqtype.CauseQuietHours)
}

func TestSystemJobsWaitAfterAFailureOfResolve(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	faults := map[string]func(*notifyq.Target){
		"panic":   func(*notifyq.Target) { panic("ann@example.test") },
		"error":   nil,
		"address": func(t *notifyq.Target) { t.Recipient = "" },
		"link":    func(t *notifyq.Target) { t.UnsubscribeURL = `https://example.com/"` },
		"code":    func(t *notifyq.Target) { t.Unreachable = "ann@example.test" },
	}
	b.setNews(notifyq.Policy{Unsubscribe: true})
	var ids []uuid.UUID
	for name := range faults {
		ids = append(ids, b.schedule(toUser(name), func(n *notifyq.Notification) { n.Category = "news" }))
	}
	faults["harmless"] = func(t *notifyq.Target) { t.TimeZone, t.UnsubscribeURL = "Mars/Olympus", "unused" }
	harmless := b.schedule(toUser("harmless"))
	cfg := b.resolving(nil)
	cfg.Resolve = func(_ context.Context, targets []*notifyq.Target) error { // RunDue passes one at a time
		if fault := faults[targets[0].User]; fault != nil {
			fault(targets[0])
			return nil
		}
		return errors.New("ann@example.test")
	}
	b.runDue(cfg)
	for _, id := range ids {
		require.Zero(t, b.awaitPolicyCause(id, notifyqtype.CauseUnresolved).AttemptCount)
	}
	require.Equal(t, notifyq.StatusSent, b.job(harmless).Status)
	cfg.Client = nil
	_, err := notifyq.NewWorker(b.Pool, cfg)
	require.ErrorContains(t, err, "Resolve")
}
