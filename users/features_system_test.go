package users_test

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/fcm"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/providers/webpush"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

func (a *app) unsubscribe(address, category string) {
	a.t.Helper()
	_, err := a.queue.Suppressions().Add(a.t.Context(),
		notifyq.Suppression{Channel: email, Address: address, Category: category, Reason: notifyq.SuppressionUnsubscribe}, op)
	require.NoError(a.t, err)
}

func TestSystemAnOptOutOutlivesItsAddress(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t, users.Via{Channel: email}), t.Context()
	a := root.tenant("acme")
	for id, change := range map[string]func(id, old string){
		"taken": func(id, old string) {
			a.unsubscribe(old, "News")
			a.put(person(id, "new-"+old), person("next", old))
			a.prefer("next", email, true)
			require.Len(t, a.notify(news(id, "next")).Jobs, 1)
		},
		"late": func(id, old string) {
			a.put(person(id, "new-"+old))
			a.unsubscribe(old, "news")
			a.put(person("next", old))
		},
		"shared": func(id, old string) {
			a.put(person("next", old))
			a.unsubscribe(old, "news")
			a.put(person(id, "new-"+old))
			a.prefer("next", email, true)
		},
		"erased": func(id, old string) {
			a.unsubscribe(old, "")
			a.unsubscribe(old, "news")
			_, err := root.queue.EraseRecipient(ctx, old)
			require.NoError(t, err)
			a.put(person(id, "new-"+old))
		},
		"erased-with-owner": func(id, old string) {
			a.put(person("next", old))
			a.put(person(id, "new-"+old), person("next"))
			a.unsubscribe(old, "news")
			_, err := a.Erase(ctx, "next", op)
			require.NoError(t, err)
		},
	} {
		a.put(person(id, id+"@example.com"))
		change(id, id+"@example.com")
		require.Equal(t, []string{id}, a.notify(news("off", id)).Unreached)
		a.prefer(id, email, true)
		a.put(person("third", id+"@example.com"))
		require.Len(t, a.notify(news("on", id)).Jobs, 1, "%s: the later opt-in holds", id)
	}

	a.put(person("ann", "desk@example.com"))
	a.put(person("ann", "ann@example.com"), person("ben", "desk@example.com"))
	a.unsubscribe("desk@example.com", "news")
	a.put(person("cy", "desk@example.com"))
	require.Len(t, a.notify(news("a", "ann")).Jobs, 1, "that was ben")
}

func TestSystemAnOptInSparesAnotherPastOwnersOptOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	a.put(person("ann", "desk@example.com"))
	a.put(person("ann", "ann@example.com"), person("ben", "desk@example.com"))
	a.unsubscribe("desk@example.com", "news")
	a.put(person("ben", "ben@example.com"))
	a.prefer("ann", email, true)
	a.notify(news("a", "ann", "ben"))
	require.Equal(t, []string{"ann@example.com [a]"}, a.run(0))
}

func TestSystemARepeatedUnsubscribeOutlastsAnEarlierOptIn(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	ids := []string{"past", "erased", "taken", "not-hers"}
	for _, id := range ids {
		old := id + "@example.com"
		a.put(person(id, old))
		a.unsubscribe(old, "") // an opt-in leaves this entry
		a.put(person(id, "new-"+old))
		a.prefer(id, email, true)
		if id == "not-hers" {
			a.put(person("owner", old))
		}
		a.unsubscribe(old, "")
	}
	_, err := a.queue.EraseRecipient(t.Context(), "erased@example.com")
	require.NoError(t, err)
	a.put(person("next", "taken@example.com"))
	a.notify(news("a", ids...))
	require.Equal(t, []string{"new-not-hers@example.com [a]"}, a.run(0))
}

func TestSystemWorkersApplyAKeptOptOutOfAllCategories(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email, Delay: time.Minute})
	a.put(person("ann", "old@example.com"))
	a.unsubscribe("old@example.com", "")
	_, err := a.queue.EraseRecipient(t.Context(), "old@example.com")
	require.NoError(t, err)
	a.put(person("ann", "new@example.com"))
	job := a.notify(news("a", "ann")).Jobs[0]
	require.Empty(t, a.run(time.Hour))
	require.Equal(t, notifyq.UnreachablePreference, a.job(job).ErrorCode)
}

func TestSystemEraseDoesNotTrustAReplica(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t)
	a.put(person("ann", "ann@example.com"))
	reads := connect(t, a.db, func(*pgx.ConnConfig) {})
	queue, err := notifyq.NewClient(a.pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: a.db.Schema, Reads: reads}))
	require.NoError(t, err)
	people, err := users.New(a.pool, queue, users.Config{})
	require.NoError(t, err)
	_, err = people.Erase(t.Context(), "ann", op)
	require.NoError(t, err)
	require.Zero(t, reads.Stat().AcquireCount(), "it may lack another user's job to the address")
}

func TestSystemADeletedCategoryKeepsChoicesAndReplays(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: email, Delay: time.Hour, OptIn: true}), t.Context()
	a.put(person("in", "in@example.com"), person("out", "out@example.com"), person("never", "never@example.com"))
	a.prefer("in", email, true)
	a.prefer("out", email, true)
	n := news("a", "in", "out", "never")
	a.notify(n)
	a.prefer("out", email, false)

	requireInvalid(t, "Tenant", a.ForTenant("acme").DeleteCategory(ctx, "news"))
	require.NoError(t, a.DeleteCategory(ctx, "news"))
	require.ErrorIs(t, a.DeleteCategory(ctx, "news"), notifyq.ErrNotFound)
	list, err := a.Preferences(ctx, "in")
	require.NoError(t, err)
	require.Empty(t, list)
	require.Equal(t, users.Result{Replayed: []string{"in", "out"}, Unreached: []string{"never"}}, a.notify(n))
	_, err = a.Notify(ctx, news("b", "in"))
	requireInvalid(t, "Category", err)
	require.Equal(t, []string{"in@example.com [a]"}, a.run(2*time.Hour))
}

func TestSystemCapsLimitUsersAndInboxItems(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email}), t.Context()
	limit := func(caps notifyq.Caps) {
		_, err := root.queue.Limits().UpdateDefaults(ctx, func(l *notifyq.TenantLimits) { l.Caps = caps }, op)
		require.NoError(t, err)
	}
	limit(notifyq.Caps{Users: 2, InboxItems: 2})
	a := root.tenant("acme")
	root.tenant("other").put(person("ann"), person("ben"))
	a.put(person("ann", "ann@example.com"))
	tx, done := a.begin(), make(chan error, 1)
	require.ErrorIs(t, a.In(tx).Put(ctx, person("ben"), person("cy")), notifyq.ErrCapReached)
	require.NoError(t, a.In(tx).Put(ctx, person("ben")))
	go func() { done <- a.Put(ctx, person("cy")) }()
	a.awaitLocks(1)
	require.NoError(t, tx.Commit(ctx))
	require.ErrorIs(t, <-done, notifyq.ErrCapReached)

	a.notify(news("a", "ann", "ben"))
	_, err := a.Notify(ctx, news("b", "ann"))
	require.ErrorIs(t, err, notifyq.ErrCapReached)
	require.Equal(t, 1, a.count("notifications"))

	limit(notifyq.Caps{Users: 1, InboxItems: 1})
	a.put(person("ann", "new@example.com"))
	require.Len(t, a.notify(news("a", "ann")).Replayed, 1)
	code := news("code", "ann")
	code.Sensitive = true
	require.Len(t, a.notify(code).Jobs, 1, "it has no item")
}

func TestSystemTheInboxCapNeitherBlocksNorCountsEachNotice(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root := newApp(t, users.Via{Channel: users.Inbox})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	limit := func(items int64) {
		require.NoError(t, root.queue.Limits().Set(ctx, "acme", notifyq.TenantLimits{Caps: notifyq.Caps{InboxItems: items}}, op))
	}
	a, ids := root.tenant("acme"), names("u", 101)
	for _, id := range ids {
		a.put(person(id))
	}
	limit(250)
	tx := a.begin()
	_, err := a.In(tx).Notify(ctx, news("open", ids...))
	require.NoError(t, err)
	_, err = a.Notify(ctx, news("beside", ids...))
	require.NoError(t, err, "it does not wait for the open transaction")
	require.NoError(t, tx.Commit(ctx))
	_, err = a.Notify(ctx, news("over", ids...))
	require.ErrorIs(t, err, notifyq.ErrCapReached)

	a.notify(news("counted", ids[:8]...))
	rename := func(from, to string) {
		_, err := a.pool.Exec(ctx, "alter function "+a.db.Schema+"."+from+" rename to "+to)
		require.NoError(t, err)
	}
	rename("cap_room", "no_count")
	a.notify(news("uncounted", ids[:39]...))
	rename("no_count", "cap_room")
	limit(249)
	_, err = a.Notify(ctx, news("last", ids[0]))
	require.ErrorIs(t, err, notifyq.ErrCapReached, "a lower cap applies at once")
	limit(250)
	a.notify(news("last", ids[0]))
	_, err = a.Notify(ctx, news("over", ids[0]))
	require.ErrorIs(t, err, notifyq.ErrCapReached)
	require.Equal(t, 250, a.count("user_notices"))
}

func TestSystemEssentialMailNeedsNoUnsubscribeLink(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: sms, Fallback: email}), t.Context()
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}s{{end}}{{define "text"}}{{.Data.text}} <{{.UnsubscribeURL}}>{{end}}`)},
		"news/sms.tmpl":   {Data: []byte(`{{.Data.text}} <{{.UnsubscribeURL}}>`)},
	}})
	require.NoError(t, err)
	a.worker.Prepare = set.Prepare
	a.provider.Answer = func(d notifyq.Delivery) (_ notifyq.Receipt, err error) {
		if d.Channel == sms {
			err = notifyq.Permanent(errors.New("refused"))
		}
		return notifyq.Receipt{}, err
	}
	require.NoError(t, a.queue.Policies().Set(ctx, "news", notifyq.Policy{Essential: true}, op))
	a.put(person("ann", "ann@example.com", "+14155550100"))
	a.notify(news("reset", "ann"))
	require.Equal(t, []string{"+14155550100 reset <>", "ann@example.com reset <>"}, a.run(0))
}

func TestSystemANoticesOptionsWorkWithEveryKindOfChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email, Digest: time.Minute, Delay: time.Minute}, users.Via{Channel: push, Fallback: sms}).tenant("acme")
	var all []string
	for _, letter := range "abcdefghij" { // enough to share large data
		id := string(letter)
		a.put(person(id, id+"@example.com"))
		a.addDevice(id, "phone-"+id)
		all = append(all, id)
	}
	large := json.RawMessage(`{"text":"t","unused":"` + strings.Repeat("x", 59<<10) + `"}`)
	for key, edit := range map[string]func(*users.Notice){
		"expires": func(n *users.Notice) { n.ExpiresAt, n.Priority = time.Now().Add(time.Hour), notifyq.PriorityHigh },
		"later": func(n *users.Notice) {
			n.SendAt = time.Now().Add(time.Minute)
			n.Group = "g"
			n.Replace = true
		},
		"sensitive": func(n *users.Notice) { n.Sensitive, n.Data = true, large },
		"large":     func(n *users.Notice) { n.Data = large },
	} {
		n := news(key, all...)
		edit(&n)
		require.Len(t, a.notify(n).Jobs, 2*len(all), key)
	}
	a.run(5 * time.Minute)
	a.run(5 * time.Minute)
	require.Zero(t, a.count("notification_queue"))
	page, err := a.queue.List(t.Context(), notifyq.ListParams{Limit: 500})
	require.NoError(t, err)
	for _, job := range page.Jobs {
		require.Empty(t, job.ErrorCode, job.IdempotencyKey)
	}
}

func TestSystemRealProvidersAcceptWhatNotifyBuilds(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t), t.Context()
	checks := map[notifyq.Channel]func(json.RawMessage) error{
		email: smtp.Check, "SLACK": slack.Check, "PUSH.ios": apns.Check, "PUSH.android": fcm.Check, "PUSH.web": webpush.Check,
	}
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}For {{.User.Name}}{{end}}{{define "text"}}{{.Data.text}}{{end}}`)},
		"news/push.tmpl":  {Data: []byte(`{{define "title"}}For {{.User.Name}}{{end}}{{define "body"}}{{truncate 1500 .Data.text}}{{end}}`)},
		"news/slack.tmpl": {Data: []byte(`{{.Data.text}}`)},
	}})
	require.NoError(t, err)
	cfg := notifyq.ClientConfig{Schema: a.db.Schema, Payloads: checks}
	set.Attach(&cfg)
	a.queue, err = notifyq.NewClient(a.pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	a.Client, err = users.New(a.pool, a.queue, users.Config{Templates: set})
	require.NoError(t, err)
	a.worker = notifyq.WorkerConfig{Schema: a.db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{}}
	for channel := range checks {
		a.worker.Providers[channel] = notifyq.ProviderConfig{Provider: a.provider}
	}
	a.Attach(&a.worker)

	key, err := ecdh.P256().GenerateKey(rand.Reader)
	require.NoError(t, err)
	encode := base64.RawURLEncoding.EncodeToString
	var all []string
	for _, letter := range "abcdefghij" { // enough to share large data
		id := string(letter)
		a.put(users.User{ID: id, Name: "<!" + id + ">", Addresses: map[notifyq.Channel]string{email: id + "@example.com", "SLACK": "U" + id}})
		browser := fmt.Appendf(nil, `{"endpoint":"https://push.example/%s","keys":{"p256dh":%q,"auth":%q}}`,
			id, encode(key.PublicKey().Bytes()), encode(make([]byte, 16)))
		for _, d := range []users.Device{
			{Channel: "PUSH.ios", Token: "i" + id}, {Channel: "PUSH.android", Token: "a" + id}, {Channel: "PUSH.web", Subscription: browser},
		} {
			require.NoError(t, a.AddDevice(ctx, id, d))
		}
		all = append(all, id)
	}
	require.NoError(t, a.AddDevice(ctx, "a", users.Device{Channel: "PUSH.web", Subscription: subscription})) // its keys are malformed
	for round, window := range []time.Duration{0, time.Minute, time.Minute, time.Minute} {
		require.NoError(t, a.SetCategory(ctx, "news", users.Category{Via: []users.Via{
			{Channel: email, Digest: window}, {Channel: "SLACK", Digest: window}, {Channel: push, Digest: window},
		}}))
		n := news(strings.Repeat("x", 2000), all...)
		n.Key, n.Extra = fmt.Sprint(round), map[notifyq.Channel]json.RawMessage{push: []byte(`{"data":{"issue":"7"}}`)}
		require.Len(t, a.notify(n).Jobs, len(all)*len(checks))
	}
	require.Len(t, a.run(2*time.Minute), 2*len(all)*len(checks))
	for _, d := range a.provider.Deliveries() {
		require.NoError(t, checks[d.Channel](d.Payload), "%s with %d items", d.Channel, len(d.Items))
	}
}
