package cli

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
	usersapi "github.com/notifyq/notifyq/users/api"
)

// newLiveUsers has u42 in the tenant acme, who got one mail and then turned email off. readOnly leaves the key only the read scope.
func newLiveUsers(t *testing.T) (l *live, people *users.Client, readOnly *atomic.Bool) {
	l, readOnly = newLive(t), new(atomic.Bool)
	people, err := users.New(l.db.Pool, l.client, users.Config{})
	require.NoError(t, err)
	handler, err := usersapi.New(usersapi.Config{Users: people, Config: httpapi.Config{
		Client: l.client, Logger: slog.New(slog.DiscardHandler), Timeout: time.Minute,
		Authenticate: func(*http.Request) (httpapi.Identity, error) {
			id := httpapi.Identity{Actor: "ann", AllTenants: true, Scopes: []httpapi.Scope{"read", "operate", "users", "tenants", "schedule"}}
			if readOnly.Load() {
				id.Scopes = id.Scopes[:1]
			}
			return id, nil
		},
	}})
	require.NoError(t, err)
	l.Server = httptest.NewServer(handler)
	t.Cleanup(l.Close)
	require.NoError(t, people.SetCategory(t.Context(), "news", users.Category{Via: []users.Via{{Channel: "EMAIL"}}}))
	acme := people.ForTenant("acme")
	notifyUser(t, acme, "older", "u42", "ann@example.com")
	_, err = acme.SetPreferences(t.Context(), "u42", users.Preference{Category: "news", Channel: "EMAIL"})
	require.NoError(t, err)
	notifyUser(t, acme, "newer", "u42", "ann@example.com")
	return l, people, readOnly
}

func notifyUser(t *testing.T, c *users.Client, key, id, address string) {
	require.NoError(t, c.Put(t.Context(), users.User{ID: id, Name: "Ann", Addresses: map[notifyq.Channel]string{"EMAIL": address}}))
	_, err := c.Notify(t.Context(), users.Notice{
		Key: key, Category: "news", To: []string{id}, Extra: map[notifyq.Channel]json.RawMessage{"EMAIL": []byte(`{"text":"hi"}`)},
	})
	require.NoError(t, err)
}

func TestExplainAnswersForAUser(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, people, readOnly := newLiveUsers(t)
	const off = `^newer \(news\).*\n  SKIPPED EMAIL: the user had turned off`
	require.Regexp(t, off, l.ok(t, "explain", "u42"))
	require.Regexp(t, off, l.ok(t, "explain", "ann@example.com"))
	require.Regexp(t, "^PENDING", l.ok(t, "explain", "older"))
	for _, id := range []string{"u7", "a/b c"} {
		notifyUser(t, people, "any", id, "")
		require.Contains(t, l.run(t, "explain", id).out, "the user had no email address.")
		require.Equal(t, exitNotFound, l.run(t, "explain", id, "-o", "json").code, "as in 0.4.0")
	}
	notifyUser(t, people.ForTenant("acme"), "any", "u7", "")
	require.Equal(t, exitNotFound, l.run(t, "explain", "u7").code)

	want, err := people.ForTenant("acme").Explain(t.Context(), "u42", users.ExplainParams{})
	require.NoError(t, err)
	inGo, err := json.Marshal(want)
	require.NoError(t, err)
	var got struct{ Job, Causes, Profile json.RawMessage }
	require.NoError(t, json.Unmarshal([]byte(l.ok(t, "explain", "u42", "-o", "json")), &got))
	require.NotEmpty(t, got.Job)
	require.NotEmpty(t, got.Causes)
	require.JSONEq(t, string(inGo), string(got.Profile))
	require.JSONEq(t, string(inGo), l.ok(t, "users", "show", "u42", "-o", "json"))

	notifyUser(t, people, "namesake", "u42", "other@example.com")
	require.Regexp(t, off, l.ok(t, "explain", "u42", "-tenant", "acme"))
	require.Regexp(t, "^namesake", l.ok(t, "explain", "u42", "-tenant", ""))
	require.Contains(t, l.ok(t, "explain", "ann@example.com", "-tenant", "acme"), "PENDING")
	require.Equal(t, exitNotFound, l.run(t, "explain", "ann@example.com", "-tenant", "").code)
	for _, limited := range []bool{false, true} {
		readOnly.Store(limited)
		both := l.run(t, "explain", "u42")
		require.Equal(t, exitUsage, both.code)
		require.Contains(t, both.err, "u42 -tenant ''\n  - u42 -tenant acme")
	}
	require.Contains(t, l.ok(t, "explain", "u42", "-tenant", "acme"), "only jobs were searched")
}

func TestUsersAreListedExportedAndErased(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, _, _ := newLiveUsers(t)
	require.Regexp(t, `u42\s+acme\s+Ann\s+ann@example.com`, l.ok(t, "users", "list"))
	require.Contains(t, l.ok(t, "users", "export", "u42", "-tenant", "acme", "-reason", "r"), `"payload":{"text":"hi"}`)
	require.Regexp(t, `export_user\s+acme\s+u42`, l.ok(t, "audit"))
	require.Contains(t, l.ok(t, "erase", "ann@example.com", "-reason", "r", "-yes"), `"u42" in tenant "acme"`)
	require.Equal(t, exitUsage, l.run(t, "users", "erase", "u42", "-tenant", "acme", "-reason", "r").code)
	require.Contains(t, l.ok(t, "users", "erase", "u42", "-tenant", "acme", "-reason", "r", "-yes"), "Erased user u42 in tenant acme")
	require.Equal(t, exitNotFound, l.run(t, "users", "erase", "u42", "-reason", "r", "-yes").code)
}

func TestRetractTakesBackOneUsersNotice(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, people, _ := newLiveUsers(t)
	notifyUser(t, people.ForTenant("acme"), "older", "ben", "ann@example.com")
	run := func(args ...string) output {
		return l.run(t, append([]string{"users", "-tenant", "acme", "-reason", "left", "-yes"}, args...)...)
	}

	for _, args := range [][]string{
		{"retract", "u42"},
		{"retract", "-key", "older"},
		{"retract", "", "-key", "older"},
		{"retract", "u42", "-key", "older", "-group", "g"},
		{"retract", "u42", "-key", "older", "-group", ""},
		{"erase", "u42", "-group", "g"},
	} {
		require.Equal(t, exitUsage, run(args...).code, args)
	}
	require.Equal(t, exitNotFound, run("retract", "nobody", "-key", "older").code)

	typo := run("retract", "u42", "-group", "typo")
	require.Equal(t, exitNotFound, typo.code)
	require.Contains(t, typo.err, "no notice in this group")

	done := run("retract", "u42", "-key", "older")
	require.Zero(t, done.code, done.err)
	require.Equal(t, "Retracted 1 notice for user u42 in tenant acme.\nRemoved 0 inbox items, and cancelled 1 pending job.\n", done.out)
	require.Contains(t, run("show", "ben").out, "PENDING")
	require.Regexp(t, `retract_for_user\s+acme\s+u42`, l.ok(t, "audit"))
}

func TestAnErasureNamesMentionsInOtherJobs(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, _, _ := newLiveUsers(t)
	copied, err := l.client.Schedule(t.Context(), notifyq.Notification{
		Tenant: "acme", IdempotencyKey: "copied", Channel: "EMAIL", Recipient: "ben@example.com", Payload: []byte(`{"text":"ask ann@example.com"}`),
	})
	require.NoError(t, err)
	want := "other people's jobs: " + copied.ID.String()
	require.Contains(t, l.ok(t, "users", "erase", "u42", "-tenant", "acme", "-reason", "r", "-yes"), want)
	require.Contains(t, l.ok(t, "erase", "ann@example.com", "-reason", "r", "-yes"), want)
}

func TestAnErasureWarnsIfItCancelsAnEssentialJob(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	for _, command := range [][]string{{"users", "erase", "u42", "-tenant", "acme"}, {"erase", "ann@example.com"}} {
		l, _, _ := newLiveUsers(t)
		require.NoError(t, l.client.Policies().Set(t.Context(), "news", notifyq.Policy{Essential: true}, notifyq.Operation{}))
		require.Contains(t, l.ok(t, append(command, "-reason", "r", "-yes")...), `cancelled an essential job in "news"`)
	}
}

func TestExportAndEraseNeverGuessTheUser(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, people, _ := newLiveUsers(t)
	notifyUser(t, people, "a", "ben", "recycled@example.com")
	notifyUser(t, people, "b", "ben", "ben@example.com")
	for _, action := range []string{"export", "erase"} {
		for term, hint := range map[string]string{"recycled@example.com": "ben -tenant ''", "u42": "u42 -tenant acme"} {
			got := l.run(t, "users", action, term, "-reason", "r", "-yes")
			require.Equal(t, exitNotFound, got.code, term)
			require.Contains(t, got.err, hint)
		}
		l.ok(t, "users", action, "ben", "-reason", "r", "-yes")
	}
}

func TestExplainDoesNotHideAJobWithoutAUser(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, people, _ := newLiveUsers(t)
	notifyUser(t, people, "before", "ben", "ben@example.com")
	require.NoError(t, people.SetCategory(t.Context(), "due", users.Category{Via: []users.Via{{Channel: users.Inbox}}}))
	_, err := people.Notify(t.Context(), users.Notice{
		Key: "reminder", Category: "due", To: []string{"ben"}, SendAt: time.Now().Add(time.Hour),
		Extra: map[notifyq.Channel]json.RawMessage{users.Inbox: []byte(`{"title":"hi"}`)},
	})
	require.NoError(t, err)
	reset, err := l.client.Schedule(t.Context(), notifyq.Notification{IdempotencyKey: "reset", Channel: "EMAIL", Recipient: "ben@example.com", Payload: []byte(`{}`)})
	require.NoError(t, err)
	require.Regexp(t, "^PENDING", l.ok(t, "explain", "ben@example.com"))
	notifyUser(t, people, "after", "ben", "ben@example.com")
	require.Contains(t, l.ok(t, "explain", "ben@example.com"), reset.ID.String())
}
