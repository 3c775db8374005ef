package users_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/formtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
)

var ticket = notifyq.Operation{Actor: "privacy", Reason: "request 4711"}

func (a *app) profile(id string) users.Profile {
	a.t.Helper()
	p, err := a.Explain(a.t.Context(), id, users.ExplainParams{})
	require.NoError(a.t, err)
	return p
}

// outcomes describes a user's newest notice.
func (a *app) outcomes(id string) string {
	a.t.Helper()
	return describe(a.profile(id).Notices[0])
}

func describe(n users.NoticeRecord) string {
	text := n.Key + ":"
	for _, o := range n.Outcomes {
		text += fmt.Sprintf(" %s=%s/%s", o.Channel, o.Status, o.Code)
	}
	return text
}

func (a *app) exec(sql string) {
	a.t.Helper()
	_, err := a.db.Fixture(a.t.Context(), strings.ReplaceAll(sql, "@", a.db.Schema+"."))
	require.NoError(a.t, err)
}

func TestExplainSaysWhyAUserGotNothing(t *testing.T) {
	t.Parallel()
	a := newApp(t, users.Via{Channel: email, Fallback: sms}, users.Via{Channel: push, OptIn: true})
	a.put(person("ann", home), person("ben"))
	a.notify(news("old", "ann"))
	a.run(0)
	a.prefer("ann", email, false)
	for range 2 {
		require.Equal(t, users.Result{Unreached: []string{"ann", "ben"}}, a.notify(news("new", "ann", "ben")))
	}
	require.Equal(t, "new: EMAIL=SKIPPED/preference PUSH=SKIPPED/opt_in", a.outcomes("ann"))
	require.Equal(t, "old: EMAIL=SENT/sent PUSH=SKIPPED/opt_in SMS=SKIPPED/no_contact", describe(a.profile("ann").Notices[1]))
	require.Equal(t, "new: EMAIL=SKIPPED/no_contact PUSH=SKIPPED/opt_in SMS=SKIPPED/no_contact", a.outcomes("ben"))
	require.Equal(t, "The user had no email address.", a.profile("ben").Notices[0].Outcomes[0].Text)
	require.Equal(t, 1, a.count("notifications"))
	require.Zero(t, a.count("user_notices where key = 'new'"), "such a row would count as a replay")

	a.put(person("ben", "+14155550100"))
	require.Len(t, a.notify(news("new", "ann", "ben")).Jobs, 1)
	a.run(0)
	require.Equal(t, "new: EMAIL=SKIPPED/no_contact PUSH=SKIPPED/opt_in SMS=SENT/sent", a.outcomes("ben"))
	a.exec("delete from @outbox_events; delete from @notification_outcomes; delete from @notifications")
	require.Contains(t, a.outcomes("ben"), "SMS=UNKNOWN/deleted")

	a.eraseUser("ann")
	a.eraseUser("ben")
	require.Zero(t, a.count("user_notices"))
	_, err := a.Explain(t.Context(), "ann", users.ExplainParams{})
	require.ErrorIs(t, err, notifyq.ErrNotFound)
}

func TestAUserWithARefusedAddressIsTriedAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email}, users.Via{Channel: sms})
	a.put(person("ann", home, "+14155550100"))
	strict, err := notifyq.NewClient(a.pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema: a.db.Schema, Logger: slog.New(slog.DiscardHandler),
		Recipients: map[notifyq.Channel]func(string) (string, error){email: func(to string) (string, error) {
			if to == home {
				return "", errors.New("must be a work address")
			}
			return to, nil
		}},
	}))
	require.NoError(t, err)
	a.Client, err = users.New(a.pool, strict, users.Config{})
	require.NoError(t, err)
	n := users.Notice{Key: "a", Category: "news", To: []string{"ann"}, Extra: map[notifyq.Channel]json.RawMessage{email: []byte(`{"text":"a"}`)}}
	require.Equal(t, []string{"ann"}, a.notify(n).Unreached)
	require.Equal(t, "a: EMAIL=SKIPPED/invalid_contact SMS=SKIPPED/no_content", a.outcomes("ann"))
	a.put(person("ann", "work@example.com"))
	require.Len(t, a.notify(n).Jobs, 1)
}

func TestExplainFollowsInboxItems(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: users.Inbox})
	a.put(person("ann"))
	a.notify(news("a", "ann"))
	require.Equal(t, "a: INBOX=SENT/unseen", a.outcomes("ann"))
	_, err := a.Retract(t.Context(), users.Retraction{Key: "a"})
	require.NoError(t, err)
	require.Equal(t, "a: INBOX=CANCELLED/retracted", a.outcomes("ann"))

	later := news("b", "ann")
	later.SendAt = time.Now().Add(time.Hour)
	a.notify(later)
	require.Equal(t, "b: INBOX=PENDING/scheduled", a.outcomes("ann"))
	a.prefer("ann", users.Inbox, false)
	a.run(2 * time.Hour)
	require.Equal(t, "b: INBOX=SKIPPED/preference", a.outcomes("ann"))
}

func TestExplainPagesThroughNoticesAndOtherJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	a.put(person("ann", home))
	for _, key := range []string{"job1", "n2", "n3", "n4", "job5", "n6"} {
		if key[0] == 'n' {
			a.notify(news(key, "ann"))
			continue
		}
		_, err := a.queue.Schedule(t.Context(), notifyq.Notification{IdempotencyKey: key, User: "ann", Channel: email, Recipient: home, Payload: []byte(`{}`)})
		require.NoError(t, err)
	}
	var keys []string
	for p, more := (users.ExplainParams{Limit: 2}), true; more; more = p.Cursor != "" {
		page, err := a.Explain(t.Context(), "ann", p)
		require.NoError(t, err)
		for _, n := range page.Notices {
			require.Len(t, n.Outcomes, 1)
			keys = append(keys, n.Key)
		}
		p.Cursor = page.NextCursor
	}
	require.Equal(t, []string{"n6", "job5", "n4", "n3", "n2", "job1"}, keys)
}

func TestExplainSaysHowEachPreferenceChanged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	require.NoError(t, a.queue.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, op))
	expect := func(source string, enabled bool) users.Choice {
		t.Helper()
		c := a.profile("ann").Preferences[0]
		require.Equal(t, source, c.Source)
		require.Equal(t, enabled, c.Enabled)
		require.Equal(t, source != "default", time.Since(c.ChangedAt) < time.Hour)
		return c
	}
	post := func(link, form string) {
		a.Handler().ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, link, strings.NewReader(form)))
	}
	ann := person("ann", home)
	a.put(ann)
	expect("default", true)
	ann.Preferences = []users.Preference{{Category: "news", Channel: email, Enabled: true}}
	a.put(ann)
	expect("import", true)
	a.notify(news("a", "ann"))
	a.run(0)
	link := a.provider.Deliveries()[0].UnsubscribeURL
	post(link, "List-Unsubscribe=One-Click")
	expect("link", false)
	formtest.Open(t, a.Handler(), link).Tick("news EMAIL", true).Press("Save preferences")
	expect("page", true)
	a.exec("update @user_preferences set enabled = false, changed_at = now() where channel = 'EMAIL'") // as 0.4.0 does
	expect("unknown", false)
	a.prefer("ann", email, true)
	a.unsubscribe(home, "news")
	expect("address", false)
	require.Equal(t, home, a.profile("ann").Blocks[0].Address)
	a.setChannel("ann", false)
	require.True(t, expect("api", false).WholeChannel)
}

func TestListFindsUsersByIDOrAddress(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root := newApp(t)
	acme := root.tenant("acme")
	root.put(person("u42", home))
	acme.put(person("u42", "old@example.com"), person("u7", home, "+14155550100"))
	acme.put(person("u42", "new@example.com"))
	root.tenant("zeta").put(person("u42"))
	list := func(a *app, p users.ListParams) (names []string) {
		for p.Limit = 1; ; {
			page, err := a.List(t.Context(), p)
			require.NoError(t, err)
			for _, u := range page.Items {
				names = append(names, u.Tenant+"/"+u.ID)
			}
			if p.Cursor = page.NextCursor; p.Cursor == "" {
				return names
			}
		}
	}
	require.Equal(t, []string{"/u42", "acme/u42", "acme/u7", "zeta/u42"}, list(root, users.ListParams{AllTenants: true}))
	require.Equal(t, []string{"/u42", "acme/u42", "zeta/u42"}, list(root, users.ListParams{Search: "u42", AllTenants: true}))
	require.Equal(t, []string{"/u42"}, list(root, users.ListParams{Search: home}))
	require.Equal(t, []string{"acme/u42", "acme/u7"}, list(acme, users.ListParams{}))
	for search, want := range map[string]string{"Ann <HOME@example.com>": "u7", "+1 (415) 555-0100": "u7", "old@example.com": "u42", "u42": "u42"} {
		require.Equal(t, []string{"acme/" + want}, list(acme, users.ListParams{Search: search}), search)
	}
	first, err := acme.List(t.Context(), users.ListParams{Limit: 1})
	require.NoError(t, err)
	for field, p := range map[string]users.ListParams{
		"Cursor": {Cursor: first.NextCursor}, "AllTenants": {AllTenants: true}, "Limit": {Limit: 1001}, "Search": {Search: "\x00"},
	} {
		_, err := root.ForTenant("zeta").List(t.Context(), p)
		requireInvalid(t, field, err)
	}
}

func TestExportHasEverythingAboutOneUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, everyChannel...)
	a.put(person("ann", "old@example.com"), person("ben", home))
	a.mailTo("", "OLD@example.com", `{"text":"by-address"}`)
	a.put(person("ann", home))
	require.NoError(t, a.AddDevice(t.Context(), "ann", users.Device{Channel: "PUSH.web", Subscription: subscription}))
	a.prefer("ann", push, false)
	code := news("code", "ann")
	code.Sensitive = true
	code.Data = []byte(`{"text":"hush-hush"}`)
	code.SendAt = time.Now().Add(time.Hour)
	for _, n := range []users.Notice{news("for-ann", "ann"), news("for-ben", "ben"), code} {
		a.notify(n)
	}
	a.mailTo("", home, `{"text":"for-anybody"}`)
	a.tenant("acme").mailTo("", "old@example.com", `{"text":"other-tenant"}`)
	a.run(0)

	var file bytes.Buffer
	requireInvalid(t, "Reason", a.Export(t.Context(), "ann", &file, op))
	require.ErrorIs(t, a.tenant("acme").Export(t.Context(), "ann", &file, ticket), notifyq.ErrNotFound)
	require.NoError(t, a.Export(t.Context(), "ann", &file, ticket))
	var got struct {
		Notices, Jobs, Choices []json.RawMessage
		SharedAddresses        []string
	}
	require.NoError(t, json.Unmarshal(file.Bytes(), &got))
	require.Equal(t, []int{2, 4, 1}, []int{len(got.Notices), len(got.Jobs), len(got.Choices)})
	require.Equal(t, []string{home}, got.SharedAddresses)
	for _, text := range []string{`"name":"ANN"`, `"removedAt"`, `"p256dh"`, `"body":"for-ann"`, `"PUSH":"preference"`, "by-address", `"class":"sent"`} {
		require.Contains(t, file.String(), text)
	}
	for _, text := range []string{"hush-hush", "for-ben", "for-anybody", "other-tenant"} {
		require.NotContains(t, file.String(), text)
	}

	for _, want := range []string{"ann", ""} {
		log, _, err := a.queue.AuditLog(t.Context(), notifyq.AuditParams{Actor: ticket.Actor})
		require.NoError(t, err)
		require.Len(t, log, 1)
		require.Equal(t, []string{"export_user", want}, []string{log[0].Action, log[0].User})
		a.eraseUser("ann")
	}
	r, w := io.Pipe()
	require.NoError(t, r.Close())
	require.ErrorIs(t, a.Export(t.Context(), "ben", w, ticket), io.ErrClosedPipe)
}

func TestExplainFollowsAnItemIntoItsDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email, Digest: time.Hour, UnlessRead: true})
	a.put(person("ann", home))
	for _, key := range []string{"retracted", "read", "sent"} {
		a.notify(news(key, "ann"))
	}
	_, err := a.Mark(t.Context(), "ann", users.Read, users.Selection{Key: "read"})
	require.NoError(t, err)
	_, err = a.Retract(t.Context(), users.Retraction{Key: "retracted"})
	require.NoError(t, err)
	require.Equal(t, []string{home + " [sent]"}, a.run(2*time.Hour))
	notices := a.profile("ann").Notices
	require.Len(t, notices, 3)
	require.Equal(t, "sent: EMAIL=SENT/sent INBOX=SENT/unseen", describe(notices[0]))
	require.Equal(t, a.provider.Deliveries()[0].Key, notices[0].Outcomes[0].JobID)
	require.Equal(t, "read: EMAIL=CANCELLED/omitted INBOX=SENT/read", describe(notices[1]))
	require.Contains(t, notices[2].Outcomes[0].Text, "because its notice was retracted")

	_, err = a.Mark(t.Context(), "ann", users.Read, users.Selection{Key: "sent"})
	require.NoError(t, err)
	a.exec("update @notification_outcomes set rendering = null") // as 0.4.0 and an erasure leave it
	require.Equal(t, "sent: EMAIL=SENT/sent INBOX=SENT/read", a.outcomes("ann"))
	require.Equal(t, "read: EMAIL=UNKNOWN/maybe_omitted INBOX=SENT/read", describe(a.profile("ann").Notices[1]))
}

func TestScheduledItemsDoNotHideWhatHappened(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: users.Inbox})
	a.put(person("ann"))
	a.notify(news("today", "ann"))
	for i := 1; i <= 6; i++ {
		n := news(fmt.Sprint("in", i), "ann")
		n.SendAt = time.Now().AddDate(0, 0, i)
		a.notify(n)
	}
	var keys []string
	for p, more := (users.ExplainParams{Limit: 3}), true; more; more = p.Cursor != "" {
		page, err := a.Explain(t.Context(), "ann", p)
		require.NoError(t, err)
		for _, n := range page.Notices {
			keys = append(keys, n.Key)
		}
		p.Cursor = page.NextCursor
	}
	require.Equal(t, []string{"in1", "today", "in6", "in5", "in4", "in3", "in2"}, keys)
}

func TestARepeatRecordsItsOwnReason(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email, OptIn: true})
	a.put(person("ann"))
	a.notify(news("a", "ann"))
	a.prefer("ann", email, true)
	a.notify(news("a", "ann"))
	a.notify(news("a", "ann"))
	require.Equal(t, "a: EMAIL=SKIPPED/no_contact", a.outcomes("ann"))
	require.Len(t, a.profile("ann").Notices, 2)
}

func TestExportMatchesAddressesByOwnerAndChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t)
	a.put(person("ann", home, "+447400123456"))
	a.put(person("ann", "+447400123456"), users.User{ID: "ben", Addresses: map[notifyq.Channel]string{sms: "07400999888", push: "14155550100"}})
	a.unsubscribe(home, "news")
	for key, to := range map[string][2]string{
		"for-ann": {"SMS", "07400 123456"}, "for-ben": {"SMS", "+447400999888"}, "stranger1": {"EMAIL", home}, "stranger2": {"SMS", "+14155550100"},
	} {
		_, err := a.queue.Schedule(t.Context(), notifyq.Notification{IdempotencyKey: key, Channel: notifyq.Channel(to[0]), Recipient: to[1], Payload: []byte(`{}`)})
		require.NoError(t, err)
	}
	for id, number := range map[string]string{"ann": "07400 123456", "ben": "+44 7400 999888"} {
		var file bytes.Buffer
		require.NoError(t, a.Export(t.Context(), id, &file, ticket))
		assert.Contains(t, file.String(), "for-"+id)
		assert.NotContains(t, file.String(), "stranger")
		assert.Contains(t, file.String(), `"blocks":[]`)
		found, err := a.List(t.Context(), users.ListParams{Search: number})
		require.NoError(t, err)
		assert.Len(t, found.Items, 1)
	}
}

func TestExplainShowsBouncesAndDeadDevices(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email}, users.Via{Channel: push})
	a.put(person("ann", home))
	a.addDevice("ann", "phone")
	mail := a.notify(news("a", "ann")).Jobs[0]
	a.run(0)
	_, err := a.queue.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", JobID: mail, Kind: notifyq.ReportBounced, Address: home, At: time.Now()},
	})
	require.NoError(t, err)
	require.Equal(t, "a: EMAIL=SENT/bounced PUSH=SENT/sent", a.outcomes("ann"))
	_, err = a.queue.Suppressions().Add(t.Context(), notifyq.Suppression{Channel: push, Address: "phone", Reason: "invalid"}, op)
	require.NoError(t, err)
	require.NoError(t, a.RemoveDeadDevices(t.Context()))

	a.notify(news("b", "ann"))
	a.run(0)
	require.Equal(t, "b: EMAIL=CANCELLED/suppressed PUSH=SKIPPED/no_contact", a.outcomes("ann"))
	require.True(t, a.profile("ann").User.Contacts[1].Dead)
	require.Len(t, a.profile("ann").Blocks, 2)
}

// These types are aliases, so only their comments can show the fields.
func TestGoDocShowsTheFieldsOfEveryAlias(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	all, err := exec.CommandContext(t.Context(), "go", "doc", "-all", ".").Output()
	require.NoError(t, err)
	aliases := []reflect.Type{
		reflect.TypeFor[users.ListParams](), reflect.TypeFor[users.UserPage](), reflect.TypeFor[users.UserSummary](),
		reflect.TypeFor[users.Contact](), reflect.TypeFor[users.ExplainParams](), reflect.TypeFor[users.Profile](),
		reflect.TypeFor[users.Choice](), reflect.TypeFor[users.Block](), reflect.TypeFor[users.NoticeRecord](),
		reflect.TypeFor[users.Outcome](),
	}
	require.Equal(t, len(aliases), strings.Count(string(all), " = person."))
	for _, alias := range aliases {
		_, rest, _ := strings.Cut(string(all), "\ntype "+alias.Name()+" = ")
		comment, _, _ := strings.Cut(rest, "\ntype ")
		words := strings.Join(strings.Fields(comment), " ")
		for _, field := range reflect.VisibleFields(alias) {
			if !field.IsExported() {
				continue
			}
			typeName := strings.NewReplacer("person.", "", "notifyqtype.", "notifyq.").Replace(field.Type.String())
			if field.Type == reflect.TypeFor[json.RawMessage]() { // an alias of jsontext.Value
				typeName = "json.RawMessage"
			}
			assert.Contains(t, words, field.Name+" "+typeName, alias.Name())
		}
	}
}
