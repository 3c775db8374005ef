package users_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/users"
)

// runUntil runs a real worker, with its maintenance and batches, until done.
func (a *app) runUntil(done func() bool) {
	a.t.Helper()
	cfg := a.worker
	cfg.PollInterval = 20 * time.Millisecond
	cfg.RecoveryInterval = 100 * time.Millisecond
	cfg.Logger = slog.New(slog.DiscardHandler)
	worker, err := notifyq.NewWorker(a.pool, dbtest.WithMargins(cfg))
	require.NoError(a.t, err)
	ctx, stop := context.WithCancel(a.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	defer func() {
		stop()
		require.NoError(a.t, <-ended)
	}()
	require.Eventually(a.t, done, patience, 10*time.Millisecond)
}

// unreachable returns the error codes of the jobs that were unreachable, by user.
func (a *app) unreachable() map[string]string {
	a.t.Helper()
	page, err := a.queue.List(a.t.Context(), notifyq.ListParams{Limit: 500})
	require.NoError(a.t, err)
	codes := map[string]string{}
	for _, job := range page.Jobs {
		if job.Reason == notifyq.ReasonUnreachable {
			codes[job.User] = job.ErrorCode
		}
	}
	return codes
}

func TestSystemARedriveFollowsWhatHasChanged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, window := range map[string]time.Duration{"jobs": 0, "digests": time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email, Digest: window, UnlessRead: true},
				users.Via{Channel: push, Digest: window}), t.Context()
			ids := []string{"erased", "kept", "moved", "off", "read", "unknown", "sold"}
			for _, id := range ids[:6] {
				a.put(person(id, id+"@example.com"))
			}
			a.put(person("sold"), person("buyer"))
			a.addDevice("sold", "phone")
			a.provider.Answer = func(d notifyq.Delivery) (notifyq.Receipt, error) {
				if d.User == "unknown" {
					return notifyq.Receipt{}, notifyq.Ambiguous(errors.New("no response"))
				}
				return notifyq.Receipt{}, notifyq.Permanent(errors.New("refused"))
			}
			a.notify(news("a", ids...))
			a.run(time.Hour)
			a.run(48 * time.Hour)
			require.Zero(t, a.count("notification_queue"))

			a.provider.Answer = nil
			a.put(person("moved", "new@example.com"), person("unknown", "unknown2@example.com"))
			a.prefer("off", email, false)
			a.addDevice("buyer", "phone")
			inbox, err := a.Inbox(ctx, "read", users.InboxParams{})
			require.NoError(t, err)
			_, err = a.Mark(ctx, "read", users.Read, users.Selection{UpTo: inbox.UpTo})
			require.NoError(t, err)
			_, err = a.Erase(ctx, "erased", op)
			require.NoError(t, err)
			require.Equal(t, users.Result{Replayed: ids[1:], Unreached: ids[:1]}, a.notify(news("a", ids...)))

			a.put(person("erased", "erased@example.com")) // another person with the same ID
			page, err := a.queue.List(ctx, notifyq.ListParams{Limit: 500})
			require.NoError(t, err)
			for _, job := range page.Jobs {
				_, err := a.queue.Redrive(ctx, job.ID, op)
				require.Equal(t, job.User != "" && job.Status != notifyq.StatusCancelled, err == nil, "%s: %v", job.User, err)
			}
			require.Equal(t, []string{"kept@example.com [a]", "new@example.com [a]"}, a.run(0))
			require.Equal(t, map[string]string{
				"off": notifyq.UnreachablePreference, "unknown": notifyq.UnreachableAddressChanged, "sold": notifyq.UnreachableNoContact,
			}, a.unreachable())
		})
	}
}

func TestSystemAnArchiveHasTheUserAndTheVariables(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email}), t.Context()
	ids := names("zoe-", 10) // enough to share large data
	for _, id := range ids {
		a.put(person(id, id+"@example.com"))
	}
	text := strings.Repeat("x", 2000)
	n := news(text, ids...)
	n.Key = "a"
	a.notify(n)
	a.worker.RecordEvents = false // they would keep the jobs' original IDs
	a.put(person(ids[1], "zoe-new@example.com"))
	require.Len(t, a.run(0), len(ids))
	_, err := a.Erase(ctx, ids[0], op)
	require.NoError(t, err)

	var archive bytes.Buffer
	a.worker.Retention, a.worker.Archive = time.Hour, notifyq.JSONLines(&archive)
	require.NoError(t, notifyqtest.Advance(ctx, a.pool, a.db.Schema, 2*time.Hour))
	for _, table := range []string{"notifications", "notification_outcomes"} { // retention reads a job's age from its ID
		_, err := a.pool.Exec(ctx, "update "+a.db.Schema+"."+table+" set id = ('00' || substr(id::text, 3))::uuid")
		require.NoError(t, err)
	}
	a.runUntil(func() bool { return a.count("notifications") == 0 })
	recipients := map[string]string{}
	for line := range strings.Lines(archive.String()) {
		var job struct{ User, Recipient string }
		require.NoError(t, json.Unmarshal([]byte(line), &job))
		recipients[job.User] = job.Recipient
		require.Equal(t, job.User != "", strings.Contains(line, text))
	}
	require.Len(t, recipients, len(ids))
	require.Equal(t, "zoe-new@example.com", recipients[ids[1]])
	require.NotContains(t, strings.ToLower(archive.String()), ids[0])

	require.Equal(t, ids[1:], a.notify(n).Replayed, "the notice outlives its jobs")
	for _, id := range ids {
		_, err := a.Erase(ctx, id, op)
		require.NoError(t, err)
	}
	a.requireGone("zoe-", "ZOE-")
}

func TestSystemATenantsEventsNameItsUserUntilErasure(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t, users.Via{Channel: email}), t.Context()
	sent, outbox := &notifyqtest.WebhookSender{}, &notifyqtest.Publisher{}
	hooks := &notifyq.TenantWebhooks{EncryptionKeys: []string{base64.StdEncoding.EncodeToString(make([]byte, 32))}, Sender: sent}
	hooks.Relay.PollInterval, hooks.Relay.EventDetails = 20*time.Millisecond, true
	admin, err := notifyq.NewClient(root.pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: root.db.Schema, TenantWebhooks: hooks, Logger: slog.New(slog.DiscardHandler)}))
	require.NoError(t, err)
	for _, tenant := range []string{"acme", "bolt"} {
		_, _, err := admin.ForTenant(tenant).WebhookEndpoints().Create(ctx, "main", notifyq.WebhookSettings{URL: "https://" + tenant + ".example"}, op)
		require.NoError(t, err)
	}
	root.worker.TenantWebhooks = hooks
	root.worker.Publisher = outbox
	root.worker.Relay = hooks.Relay
	root.worker.Relay.Topics = "*"
	root.worker.RequestEvents = true
	a := root.tenant("acme")
	a.put(person("zoe-42", "zoe-old@example.com"))
	a.notify(news("a", "zoe-42"))
	a.put(person("zoe-42", "zoe-new@example.com"))
	received := func(n int) func() bool {
		return func() bool { return len(sent.Requests()) >= n && len(outbox.Events()) >= n }
	}
	root.runUntil(received(2))
	a.notify(news("b", "zoe-42"))
	a.prefer("zoe-42", email, false)
	root.runUntil(received(4))

	var ofTenant []notifyq.Event
	for _, r := range sent.To("https://acme.example") {
		ofTenant = append(ofTenant, notifyq.Event{Topic: r.Topic, Body: r.Body})
	}
	for _, events := range [][]notifyq.Event{ofTenant, outbox.Events()} {
		var topics []string
		for _, e := range events {
			topics = append(topics, e.Topic)
			if e.Topic != notifyq.TopicSuppressionAdded {
				require.Contains(t, string(e.Body), `"user":"zoe-42"`)
			}
		}
		require.ElementsMatch(t, []string{notifyq.TopicSent, notifyq.TopicRequestFinished, notifyq.TopicRequestFinished, notifyq.TopicSuppressionAdded}, topics)
	}
	require.Empty(t, sent.To("https://bolt.example"))
	_, err = a.Erase(ctx, "zoe-42", op)
	require.NoError(t, err)
	a.requireGone("zoe-", "ZOE-")
}

// batcher is a batch provider that, like the real ones, batches only payloads that it understands.
type batcher struct {
	notifyqtest.Provider
	mu      sync.Mutex
	batches int
}

func (*batcher) MaxBatch() int { return 10 }

func (*batcher) CanBatch(d notifyq.Delivery) bool {
	return bytes.Contains(d.Payload, []byte(`"subject"`))
}

func (b *batcher) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	b.mu.Lock()
	b.batches++
	b.mu.Unlock()
	results := make([]notifyq.DeliveryResult, len(batch))
	for i, d := range batch {
		results[i].Receipt, results[i].Err = b.Deliver(ctx, d)
	}
	return results
}

func TestSystemBatchesThatFailOverKeepEachUsersMessage(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: email}), t.Context()
	require.NoError(t, a.queue.Policies().Set(ctx, "news", notifyq.Policy{Unsubscribe: true}, op))
	ids, want := names("u", 60), map[string]string{}
	for _, id := range ids {
		a.put(person(id, id+"@example.com"))
	}
	a.notify(news("a", ids...))
	for i, id := range ids {
		switch i % 3 {
		case 0:
			a.prefer(id, email, false)
		case 1:
			want[id] = id + "@example.com"
		default:
			want[id] = id + "@new.example.com"
			a.put(person(id, want[id]))
		}
	}
	var first, second batcher
	first.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Unavailable(errors.New("down"))
	}
	a.worker.Retry = notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond}
	a.worker.Providers = map[notifyq.Channel]notifyq.ProviderConfig{email: {Route: &notifyq.Route{Failover: []notifyq.ProviderConfig{
		{Name: "first", Provider: &first, Concurrency: 1}, {Name: "second", Provider: &second, Concurrency: 1},
	}}}}
	a.runUntil(func() bool { return a.count("notification_queue") == 0 })

	require.NotEmpty(t, first.Deliveries())
	require.NotZero(t, second.batches)
	require.Len(t, second.Deliveries(), len(want))
	links := map[string]bool{}
	for _, d := range append(first.Deliveries(), second.Deliveries()...) {
		require.Equal(t, want[d.User], d.Recipient)
		require.JSONEq(t, fmt.Sprintf(`{"subject":"For %s","text":"[a]"}`, strings.ToUpper(d.User)), string(d.Payload))
		links[d.UnsubscribeURL] = true
	}
	require.Len(t, links, len(want), "each user has one link")
}

func TestSystemAJobFromSQLFollowsItsUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root := newApp(t, users.Via{Channel: sms, Fallback: email})
	a := root.tenant("acme")
	a.put(person("moved", "+14155550101"), person("off", "+14155550100", "off@example.com"), person("mail", "mail@example.com"))
	root.put(person("stranger", "+14155550100"))
	a.prefer("off", sms, false)
	for _, id := range []string{"moved", "off", "mail", "stranger"} {
		const payload = `{"$notifyqTemplate":{"name":"news","data":{"text":"a"}}}`
		var refusal *string
		require.NoError(t, a.pool.QueryRow(t.Context(), "select detail from "+a.db.Schema+".schedule_json($1::text::jsonb)", fmt.Sprintf(
			`{"tenant":"acme","idempotencyKey":%[1]q,"user":%[1]q,"category":"news","channel":"SMS","recipient":"+1 415 555 0100","payload":%[2]s,
			  "fallback":{"channel":"EMAIL","recipient":"old@example.com","payload":%[2]s}}`, id, payload)).Scan(&refusal))
		require.Nil(t, refusal)
	}
	require.Equal(t, []string{"+14155550101 [a]", "mail@example.com [a]"}, root.run(0))
	require.Zero(t, a.count("notification_queue"))
	require.Equal(t, map[string]string{"off": notifyq.UnreachablePreference, "mail": notifyq.UnreachableNoContact, "stranger": "unknown_user"},
		a.unreachable())
}

func TestSystemPausesHoldTheJobsOfNotices(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email, Digest: time.Minute}, users.Via{Channel: push, Fallback: sms}), t.Context()
	a, all := root.tenant("acme"), []string{"ann", "ben"}
	a.put(person("ann", "ann@example.com", "+14155550100"), person("ben", "ben@example.com"))
	a.addDevice("ann", "phone")
	notice := func(group string) users.Notice {
		n := news(group, all...)
		n.Group = group
		return n
	}
	for _, group := range []string{"resumed", "cancelled"} {
		require.NoError(t, a.queue.Group(group).Pause(ctx, op))
		a.notify(notice(group))
	}
	require.Empty(t, root.run(time.Hour))
	require.NoError(t, root.queue.Limits().Set(ctx, "acme", notifyq.TenantLimits{Paused: true}, op))
	a.notify(notice("late"))
	_, err := a.queue.Group("cancelled").Cancel(ctx, op)
	require.NoError(t, err)
	require.Equal(t, all, a.notify(notice("cancelled")).Replayed)
	require.NoError(t, a.queue.Group("resumed").Resume(ctx, op))
	require.Empty(t, root.run(time.Hour))
	inbox, err := a.Inbox(ctx, "ann", users.InboxParams{})
	require.NoError(t, err)
	require.Equal(t, 2, inbox.Unread, "the item of the cancelled group never appeared")

	a.put(person("ann", "new@example.com", "+14155550101"))
	a.addDevice("ben", "phone")
	a.prefer("ben", email, false)
	require.NoError(t, root.queue.Limits().Set(ctx, "acme", notifyq.TenantLimits{}, op))
	require.Equal(t, []string{"+14155550101 [late]", "+14155550101 [resumed]", "new@example.com [resumed][late]"}, root.run(time.Hour))
	require.Zero(t, a.count("notification_queue"))
}

func TestSystemSplittingAShardKeepsOnlyItsTenantsUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email, Digest: time.Minute}, users.Via{Channel: push}), t.Context()
	for _, name := range []string{"kept", "zoe-"} {
		a := root.tenant(name)
		a.put(person(name, name+"@example.com"))
		a.addDevice(name, name+"phone")
		a.notify(news("a", name))
		a.prefer(name, push, false)
		a.put(person(name, name+"@new.example.com"))
	}
	require.NoError(t, root.db.Divide(ctx, "..", "tenant <> 'kept'"))

	root.requireGone("zoe-@", "zoe-phone", "ZOE-")
	tables, err := root.db.TablesWith(ctx, "zoe-")
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"job_owners", "moved_users", "tenant_limits"}, tables, "only the tenant's name remains")
	require.Equal(t, []string{"kept"}, root.tenant("kept").notify(news("a", "kept")).Replayed)
	require.Equal(t, []string{"kept@new.example.com [a]"}, root.run(time.Hour))
}
