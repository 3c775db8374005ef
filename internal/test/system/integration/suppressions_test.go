package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/notifyqtype"
)

func (b *bundle) addSuppression(s notifyq.Suppression) notifyq.Suppression {
	b.t.Helper()
	stored, err := b.client.Suppressions().Add(b.t.Context(), s, operator)
	require.NoError(b.t, err)
	return stored
}

func (b *bundle) findSuppressions(f notifyq.SuppressionFilter) []notifyq.Suppression {
	b.t.Helper()
	page, _, err := b.client.Suppressions().List(b.t.Context(), f, 0, "")
	require.NoError(b.t, err)
	return page
}

func TestFirstSuppressionAppliesToTheNextJob(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	cfg := b.config(c)
	cfg.Client, cfg.PollInterval = b.client, time.Minute // so that jobs are handed off
	b.start(cfg)
	send := func(key string, want notifyq.Status) notifyq.Job {
		n := emails(key, 1)[0]
		n.Recipient = "ann@example.test"
		s, err := b.client.Schedule(t.Context(), n)
		require.NoError(t, err)
		return b.await(s.ID, want)
	}
	send("before", notifyq.StatusSent)
	entry := b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "Ann <ANN@example.test>"})
	job := send("suppressed", notifyq.StatusCancelled)
	require.Equal(t, "suppressed", job.Reason)
	require.Zero(t, job.AttemptCount)
	require.Equal(t, []notifyq.Suppression{entry}, b.findSuppressions(notifyq.SuppressionFilter{}))

	removed, err := b.client.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Address: "ann@EXAMPLE.test", Reason: "manual"}, operator)
	require.NoError(t, err)
	require.Equal(t, 1, removed)
	send("after", notifyq.StatusSent)
	require.Len(t, c.all(), 2)
}

func TestSuppressionCoversItsScope(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	require.NoError(t, b.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true}, operator))
	type entry = notifyq.Suppression
	cases := []struct {
		entry            entry
		tenant, category string
		blocked          bool
	}{
		{entry{Tenant: "a"}, "a", "", true},
		{entry{Tenant: "a"}, "b", "", false},
		{entry{}, "a", "", false},
		{entry{AllTenants: true}, "a", "", true},
		{entry{Channel: "CHAT"}, "", "", false},
		{entry{Category: "news"}, "", "news", true},
		{entry{Category: "news"}, "", "", false},
		{entry{Reason: "bounce"}, "", "news", true},
		{entry{Reason: "bounce"}, "", "login", false},
		{entry{Reason: "unsubscribe"}, "", "login", false},
		{entry{Reason: "complaint"}, "", "login", false},
		{entry{Reason: "complaint", Category: "login"}, "", "login", true},
		{entry{Reason: "stop"}, "", "login", true},
		{entry{Reason: "manual"}, "", "login", true},
		{entry{ExpiresAt: time.Now().Add(time.Hour)}, "", "", false}, // expired below
	}
	ns := emails("n", len(cases))
	for i, c := range cases {
		ns[i].Recipient = fmt.Sprintf("Ann <A%d@Bücher.test>", i)
		ns[i].Tenant = c.tenant
		ns[i].Category = c.category
		c.entry.Channel, c.entry.Address = cmp.Or(c.entry.Channel, "EMAIL"), fmt.Sprintf("a%d@xn--bcher-kva.test", i)
		b.addSuppression(c.entry)
	}
	b.exec(`update @suppressions set expires_at = now() - interval '1 second' where expires_at is not null`)
	ids := b.scheduleAll(ns)
	b.run(c)
	for i, c := range cases {
		b.awaitJob(ids[i], func(j notifyq.Job) bool { return j.Status == notifyq.StatusSent || j.Status == notifyq.StatusCancelled })
		require.Equal(t, c.blocked, b.job(ids[i]).Reason == notifyq.ReasonSuppressed, "case %d", i)
	}
	require.Equal(t, "manual", b.awaitPolicyCause(ids[0], notifyqtype.CauseSuppressed).ErrorCode)
	pruned, _, err := b.store.PruneSuppressions(t.Context(), b.Pool, time.Time{}, 0, 100)
	require.NoError(t, err)
	require.Equal(t, 1, pruned)
}

// Claims this large are checked in the background.
func TestSuppressionsInALargeDrain(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	ns, list := emails("n", 3000), b.client.Suppressions()
	everyThird := func(yield func(notifyq.Suppression, error) bool) {
		for i := range ns {
			ns[i].Recipient = fmt.Sprintf("%d@example.test", i)
			if !yield(notifyq.Suppression{Channel: "EMAIL", Address: ns[i-i%3].Recipient}, nil) {
				return
			}
		}
	}
	_, err := list.AddMany(t.Context(), func(yield func(notifyq.Suppression, error) bool) {
		everyThird(yield)
		everyThird(yield) // fills a statement
		yield(notifyq.Suppression{Channel: "EMAIL"}, nil)
	}, operator)
	requireInvalid(t, err, "Address")
	added, err := list.AddMany(t.Context(), everyThird, operator)
	require.NoError(t, err)
	require.Equal(t, 1000, added)

	first, next, err := list.List(t.Context(), notifyq.SuppressionFilter{}, 600, "")
	require.NoError(t, err)
	rest, next, err := list.List(t.Context(), notifyq.SuppressionFilter{}, 600, next)
	require.NoError(t, err)
	require.Equal(t, []any{600, 400, ""}, []any{len(first), len(rest), next})

	b.scheduleAll(ns)
	cfg := b.config(c)
	cfg.BatchSize, cfg.Concurrency = 600, 200
	b.start(cfg)
	b.awaitCount(notifyq.StatusCancelled, 1000)
	b.awaitCount(notifyq.StatusSent, 2000)
	require.Len(t, c.all(), 2000)
}

func TestSuppressedCopiesAreDropped(t *testing.T) {
	t.Parallel()
	const copies = `{"cc":["ok@example.test",{"email":"GONE@example.test"}],"bcc":"Gone <gone@example.test>","text":"`
	for name, payload := range map[string]string{
		"small": copies + `"}`, "large": copies + strings.Repeat("x", 100_000) + `"}`, "prepared": `{}`,
		"sensitive": copies + `"}`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, c := newBundle(t), accepting()
			b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "gone@example.test", Reason: "bounce"})
			cfg := b.config(c)
			if name == "prepared" {
				cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error { d.Payload = []byte(copies + `"}`); return nil }
			}
			id := b.schedule(func(n *notifyq.Notification) { n.Payload, n.Sensitive = []byte(payload), name == "sensitive" })
			b.start(cfg)
			require.Equal(t, "cc[1] was dropped because it is suppressed (bounce); bcc[0] was dropped because it is suppressed (bounce)",
				b.await(id, notifyq.StatusSent).Warning)
			require.True(t, strings.HasPrefix(string(c.all()[0].Payload), `{"cc":["ok@example.test"],"text":"`))
		})
	}
}

func TestSuppressionAddedDuringSlowPrepareApplies(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.Prepare = func(ctx context.Context, d *notifyq.Delivery) error {
		_, err := b.client.Suppressions().Add(ctx, notifyq.Suppression{Channel: d.Channel, Address: d.Recipient}, operator)
		time.Sleep(presend.MaxAge)
		return err
	}
	id := b.schedule()
	b.start(cfg)
	b.await(id, notifyq.StatusCancelled)
}

func TestSuppressedPrimaryStartsItsFallbackOnlyIfTheAddressIsDead(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.run(accepting())
	for reason, want := range map[notifyq.SuppressionReason]notifyq.Status{"invalid": notifyq.StatusSent, "unsubscribe": notifyq.StatusCancelled} {
		to := string(reason) + "@example.test"
		b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: to, Reason: "bounce"})
		b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: to, Reason: reason})
		id := b.schedule(func(n *notifyq.Notification) {
			n.Recipient, n.Fallback = to, &notifyq.Fallback{After: time.Hour, Channel: "EMAIL", Recipient: "other@example.test", Payload: n.Payload}
		})
		b.await(b.await(id, notifyq.StatusCancelled).FallbackID, want)
	}
	item := b.schedule(func(n *notifyq.Notification) {
		n.Recipient, n.Digest = "invalid@example.test", &notifyq.Digest{Key: "k", Window: time.Second}
	})
	require.Equal(t, notifyq.ReasonSuppressed, b.await(item, notifyq.StatusCancelled).Reason)
}

func TestAutoSuppressOfADeadSubscription(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.RecordEvents, cfg.Providers["WEB"] = true, notifyq.ProviderConfig{Provider: provider(func(d notifyq.Delivery) error {
		if strings.Contains(string(d.Payload), "dead") {
			return notifyq.WithCode(notifyq.Suppress(errors.New("gone"), notifyq.SuppressionInvalid), "410")
		}
		return notifyq.Permanent(errors.New("too large"))
	})}
	push := func(browser string) uuid.UUID {
		return b.schedule(func(n *notifyq.Notification) {
			n.Channel = "WEB"
			n.Recipient = "user-7"
			n.Payload = []byte(`{"subscription":{"keys":{},"endpoint":"https://push.test/` + browser + `"}}`)
		})
	}
	cfg.DisableAutoSuppress = true
	w := b.start(cfg)
	b.await(push("dead"), notifyq.StatusFailed)
	require.NoError(t, w.stop())
	require.Zero(t, b.count("@suppressions"))

	cfg.DisableAutoSuppress = false
	b.start(cfg)
	refused := b.await(push("dead"), notifyq.StatusFailed)
	require.Equal(t, notifyq.ReasonSuppressed, b.await(push("dead"), notifyq.StatusFailed).Reason)
	require.Equal(t, notifyq.ReasonRefused, b.await(push("other"), notifyq.StatusFailed).Reason)
	found := b.findSuppressions(notifyq.SuppressionFilter{})
	require.Len(t, found, 1)
	require.Equal(t, []any{"https://push.test/dead", "410", refused.ID}, []any{found[0].Address, found[0].Code, found[0].JobID})
	require.WithinDuration(t, found[0].CreatedAt.AddDate(0, 0, 90), found[0].ExpiresAt, 24*time.Hour)
	const events = `@outbox_events where topic = $1 and convert_from(body, 'UTF8')::json ->> 'address' = 'https://push.test/dead'`
	require.Equal(t, 1, b.count(events, notifyq.TopicSuppressionAdded))

	_, err := b.client.Redrive(t.Context(), refused.ID, operator)
	require.NoError(t, err)
	require.Equal(t, notifyq.ReasonRefused, b.await(refused.ID, notifyq.StatusFailed).Reason, "the endpoint is tried again")
	require.Equal(t, 1, b.count(`@operations where what = 'remove_suppressions'`))
	require.Equal(t, 1, b.count("@suppressions"))

	_, err = b.client.EraseRecipient(t.Context(), "user-7")
	require.NoError(t, err)
	require.Zero(t, b.count("@suppressions")+b.count(events, notifyq.TopicSuppressionAdded))
}

func TestAutoSuppressOfABouncedCopy(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{Bounced: "Gone@example.test"}, nil
	}))
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Equal(t, []string{"gone@example.test"}, one[[]string](b, `select array_agg(address) from @suppressions`))
}

func TestSuppressionOfAnOptOutSurvivesErasure(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const ann = "ann@example.test"
	b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: ann, Reason: "bounce"})
	b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: ann, Reason: "unsubscribe"})
	_, err := b.client.ForTenant("other").EraseRecipient(t.Context(), ann)
	require.NoError(t, err)
	require.Equal(t, 2, b.count(`@suppressions where address = $1`, ann))

	_, err = b.client.EraseRecipient(t.Context(), "ANN@example.test")
	require.NoError(t, err)
	kept := b.findSuppressions(notifyq.SuppressionFilter{Address: ann})
	require.Len(t, kept, 1)
	require.Empty(t, kept[0].Address)

	b.exec(`delete from @suppressions`)
	require.Equal(t, kept[0], b.addSuppression(kept[0]), "an export can be restored")
	_, err = newBundle(t).client.Suppressions().Add(t.Context(), kept[0], operator)
	requireInvalid(t, err, "AddressHash")
	b.run(accepting())
	b.await(b.schedule(func(n *notifyq.Notification) { n.Recipient = ann }), notifyq.StatusCancelled)
}

func TestSuppressionFollowsTheCallersTransaction(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	db := stdlib.OpenDBFromPool(b.Pool)
	defer db.Close()
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()
	list := b.client.ForTenant("a").Suppressions()
	for _, number := range []string{"+44 7700 900123", "+447700900124"} {
		_, err = list.AddSQLTx(t.Context(), tx, notifyq.Suppression{Channel: "SMS", Address: number}, operator)
		require.NoError(t, err)
	}
	removed, err := list.RemoveSQLTx(t.Context(), tx, notifyq.SuppressionFilter{Address: "0044 7700-900123", Reason: "manual"}, operator)
	require.NoError(t, err)
	require.Equal(t, 1, removed)
	require.Zero(t, b.count("@suppressions"))
	require.NoError(t, tx.Commit())
	require.Equal(t, 1, b.count("@suppressions"))
	require.Equal(t, 3, b.count("@operations where tenant = 'a'"))
}

func TestPanickingConversionBypassesNoSuppression(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.addSuppression(notifyq.Suppression{Channel: "SMS", Address: "+491710000007"})
	national := b.schedule(onChannel("SMS"), func(n *notifyq.Notification) { n.Recipient = "01710000007" })
	other := b.schedule(onChannel("SMS"), func(n *notifyq.Notification) { n.Recipient = "+491710000008" })

	sms := accepting()
	cfg := b.config(sms)
	cfg.Providers["SMS"] = cfg.Providers["EMAIL"]
	cfg.Client = b.newClient(b.Pool, notifyq.ClientConfig{
		Recipients: map[notifyq.Channel]func(string) (string, error){"SMS": func(string) (string, error) { panic("broken") }},
	})
	b.start(cfg)

	b.await(other, notifyq.StatusSent)
	b.awaitJob(national, func(j notifyq.Job) bool {
		return j.Status == notifyq.StatusSent || j.NextAttemptAt.After(j.ScheduledAt)
	})
	require.Zero(t, sms.times()[national])
}
