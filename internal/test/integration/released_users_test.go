package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing/fstest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// schema45Rows are the additional cases that a fixture of schema version 45 or later must contain. See also schema45Jobs.
var schema45Rows = map[string]string{
	"a waitlist":               `@category_usage where limit_key = '00000000-0000-0000-0000-000000000000'`,
	"a waitlist's member":      `@notification_queue q join @category_usage u on u.keep_until = q.next_attempt_at and u.channel like '% %'`,
	"a user's job in flight":   `@notification_queue where guarded_claim is not null`,
	"a past address":           `@user_contacts where removed_at is not null and not device`,
	"a removed device":         `@user_contacts where removed_at is not null and device`,
	"a notice without an item": `@user_notices where content is null`,
	"a user's event":           `@outbox_events where user_id is not null`,
	"a request's outcome":      `@notifications where request_outcome is not null`,
	"a finished purge":         `@tenant_purges where finished_at is not null`,
	"an unfinished purge":      `@tenant_purges where finished_at is null`,
}

// The fixture's category "paced" allows one job in 30 minutes. Its first job is sent, and the next 18 are cancelled.
const firstWaitlisted, lastWaitlisted = 19, 24

func pacedKey(i int) string { return fmt.Sprintf("paced-%02d", i) }

// schema45Jobs returns the jobs that a fixture of schema version 45 or later has besides featureJobs, or in another state. A
// notice's job is named key/user/channel.
func schema45Jobs() map[string]jobStates {
	jobs := map[string]jobStates{
		// Quiet hours now hold the items instead of their digest.
		"digest-deferred-1":      {"PENDING", "PENDING quiet_hours", "CANCELLED digested"},
		"digest-deferred-2":      {"PENDING", "PENDING quiet_hours", "CANCELLED digested"},
		"digest-deferred digest": {"", "", "SENT"},

		"template-sent":    {"SENT", "", ""},
		"template-waiting": {"PENDING", "SENT", ""},
		"user-waiting":     {"PENDING", "SENT", ""},
		"user-in-flight":   {"PROCESSING", "SENT", ""},
		"user-unknown":     {"PENDING", "CANCELLED unknown_user", ""},
		"user-erased":      {"SENT", "", ""},
		"request-sent":     {"SENT", "", ""},

		"receipt-sent/ann/EMAIL":             {"SENT", "", ""},
		"receipt-sent/ann/EMAIL fallback":    {"CANCELLED fallback_unused", "", ""},
		"receipt-waiting/ann/EMAIL":          {"PENDING", "SENT", ""},
		"receipt-waiting/ann/EMAIL fallback": {"PENDING", "CANCELLED fallback_unused", ""},
		"summary-1/ann/EMAIL":                {"PENDING", "CANCELLED digested", ""},
		"summary-2/ann/EMAIL":                {"PENDING", "CANCELLED digested", ""},
		"summary-1/ann/EMAIL digest":         {"", "SENT", ""},
		"summary-1/ann/SMS":                  {"PENDING", "SENT", ""},
		"summary-2/ann/SMS":                  {"PENDING", "SENT", ""},
		"comment/ann/EMAIL":                  {"PENDING", "SENT", ""},
		"comment/ann/PUSH":                   {"PENDING", "SENT", ""},
		"comment/ben/EMAIL":                  {"PENDING", "CANCELLED preference", ""},
		"comment/cleo/EMAIL":                 {"PENDING", "SENT", ""},
		"comment/dora/PUSH":                  {"PENDING", "CANCELLED no_contact", ""},
		"comment/dora/PUSH.web":              {"PENDING", "SENT", ""},
		"comment/eve/EMAIL":                  {"PENDING", "CANCELLED read", ""},

		pacedKey(0): {"SENT", "", ""},
	}
	for i := 1; i <= lastWaitlisted; i++ {
		jobs[pacedKey(i)] = jobStates{stored: "CANCELLED"}
		if i >= firstWaitlisted {
			jobs[pacedKey(i)] = jobStates{"PENDING", "SENT", ""}
		}
	}
	return jobs
}

// renderedJobs has the recipient of each templated job that the test delivers, and members of its rendered payload.
var renderedJobs = map[string]struct{ recipient, members string }{
	"template-waiting":          {"template-waiting@features.test", `{"subject":"Zoë hat Sie erwähnt","text":"template-waiting"}`},
	"receipt-waiting/ann/EMAIL": {"ann@features.test", `{"subject":"Zoë hat Sie erwähnt","text":"receipt-waiting"}`},
	"summary-1/ann/SMS":         {"+15550101", `{"text":"Zoë: summary-1"}`},
	"summary-2/ann/SMS":         {"+15550101", `{"text":"Zoë: summary-2"}`},
	"comment/ann/EMAIL":         {"ann@features.test", `{"subject":"Zoë hat Sie erwähnt","text":"comment"}`},
	"comment/ann/PUSH":          {"anns-phone", `{"title":"Zoë","body":"comment"}`},
	"comment/cleo/EMAIL":        {"cleo-new@features.test", `{"subject":"Zoë mentioned you","text":"comment"}`},
	"comment/dora/PUSH.web":     {"https://push.example.test/dora", `{"title":"Zoë","body":"comment","subscription":` + dorasBrowser + `}`},
}

const dorasBrowser = `{"endpoint":"https://push.example.test/dora","keys":{` +
	`"p256dh":"BGsX0fLhLEJH-Lzm5WOkQPJ3A32BLeszoPShOUXYmMKWT-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU","auth":"MDEyMzQ1Njc4OWFiY2RlZg"}}`

// takeUsers finds the notices' jobs, repeats the notices, and reads what schema version 45 added through the public API.
func (f *releasedFeatures) takeUsers() {
	f.t.Helper()
	files := fstest.MapFS{}
	for name, text := range f.kept.Templates {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	set, err := templates.New(templates.Config{FS: files})
	require.NoError(f.t, err)
	f.people, err = users.New(f.Pool, f.client, users.Config{Templates: set, URL: "https://notify.example.test"})
	require.NoError(f.t, err)

	for name := range f.jobs {
		if parts := strings.Split(name, "/"); len(parts) == 3 && !strings.Contains(name, " ") {
			f.ids[name] = one[uuid.UUID](f.bundle, `select id from @notifications
				where starts_with(idempotency_key, $1 || '/') and user_id = $2 and channel = $3`, parts[0], parts[1], parts[2])
		}
	}
	require.NotEmpty(f.t, f.kept.Notices)
	for _, n := range f.kept.Notices {
		again, err := f.people.ForTenant("acme").Notify(f.t.Context(), n)
		require.NoError(f.t, err, n.Key)
		require.ElementsMatch(f.t, n.To, again.Replayed, n.Key)
		require.Empty(f.t, again.Jobs, n.Key)
	}
	f.readUsers()
	f.readInboxes()
	f.readLimits()
}

func (f *releasedFeatures) readUsers() {
	f.t.Helper()
	ctx, acme := f.t.Context(), f.people.ForTenant("acme")
	ann, err := acme.Get(ctx, "ann")
	require.NoError(f.t, err)
	assert.Equal(f.t, users.User{
		ID: "ann", Name: "Ann O'Neill", Locale: "de-CH", TimeZone: "Europe/Zurich",
		Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: "ann@features.test", notifyq.ChannelSMS: "+15550101"},
	}, ann)
	_, err = acme.Get(ctx, "fred")
	require.ErrorIs(f.t, err, notifyq.ErrNotFound, "he was erased")
	devices, err := acme.Devices(ctx, "dora")
	require.NoError(f.t, err)
	require.Len(f.t, devices, 1)
	assert.JSONEq(f.t, dorasBrowser, string(devices[0].Subscription))

	categories, err := f.people.Categories(ctx)
	require.NoError(f.t, err)
	assert.Equal(f.t, users.Category{Title: "Your receipt", Via: []users.Via{
		{Channel: notifyq.ChannelEmail, Fallback: notifyq.ChannelSMS, FallbackAfter: day},
	}}, categories["receipt"])
	assert.Empty(f.t, f.turnedOff("ann"))
	assert.ElementsMatch(f.t, []string{"mention EMAIL", "summary SMS"}, f.turnedOff("ben"))
}

// turnedOff returns the preferences that a user has off, by choice or by default.
func (f *releasedFeatures) turnedOff(user string) (off []string) {
	f.t.Helper()
	preferences, err := f.people.ForTenant("acme").Preferences(f.t.Context(), user)
	require.NoError(f.t, err)
	require.Len(f.t, preferences, 8)
	for _, p := range preferences {
		if !p.Enabled {
			off = append(off, p.Category+" "+string(p.Channel))
		}
	}
	return off
}

func (f *releasedFeatures) readInboxes() {
	f.t.Helper()
	read := func(p users.InboxParams) (items []users.Item) {
		page, err := f.people.ForTenant("acme").Inbox(f.t.Context(), "ann", p)
		require.NoError(f.t, err)
		assert.Equal(f.t, []int{2, 1}, []int{page.Unread, page.Unseen})
		return page.Items
	}
	items := append(read(users.InboxParams{}), read(users.InboxParams{Archived: true})...)
	want := []users.Item{
		{Category: "mention", Body: "comment"},
		{Category: "news", Body: "news-seen", Seen: true},
		{Category: "news", Body: "news-read", Seen: true, Read: true},
		{Category: "news", Body: "news-archived", Seen: true, Read: true, Archived: true},
	}
	require.Len(f.t, items, len(want))
	for i, item := range want {
		item.ID, item.CreatedAt, item.Title, item.URL = items[i].ID, items[i].CreatedAt, "Zoë", "https://tracker.example.test/7"
		item.Key = item.Body // the fixture prints it
		assert.Equal(f.t, item, items[i])
	}
}

func (f *releasedFeatures) readLimits() {
	f.t.Helper()
	metered, err := f.client.Limits().Get(f.t.Context(), "metered")
	require.NoError(f.t, err)
	limits := metered.Effective
	assert.Equal(f.t, []any{10, notifyq.Quota{Daily: 9, Reserve: 2}, true, notifyq.Caps{PausedGroups: 5}},
		[]any{limits.BacklogReserve, limits.Quotas[notifyq.ChannelSMS], limits.CountCopies, limits.Caps})
	defaults, err := f.client.Limits().Defaults(f.t.Context())
	require.NoError(f.t, err)
	assert.Equal(f.t, notifyq.Caps{Users: 1000}, defaults.Caps)
	senders, err := f.client.TenantSenders().Get(f.t.Context(), "metered")
	require.NoError(f.t, err)
	assert.Equal(f.t, []string{"billing@metered.test"}, senders)
}

// resumeWaitlist checks that the waitlist's oldest member takes the free slot, and then removes the limit.
func (f *releasedFeatures) resumeWaitlist() {
	f.t.Helper()
	f.awaitState(pacedKey(firstWaitlisted), "SENT")
	for i := firstWaitlisted + 1; i <= lastWaitlisted; i++ {
		f.awaitState(pacedKey(i), "PENDING category_limit")
	}
	require.NoError(f.t, f.client.Policies().Delete(f.t.Context(), "paced", notifyq.Operation{Actor: "test"}))
}

// requireUsersDelivered checks the rendered messages, the request events, the purge and a user's link.
func (f *releasedFeatures) requireUsersDelivered(deliveries map[uuid.UUID]notifyq.Delivery) {
	f.t.Helper()
	for name, want := range renderedJobs {
		d := deliveries[f.ids[name]]
		assert.Equal(f.t, want.recipient, d.Recipient, name)
		var members, payload map[string]json.RawMessage
		require.NoError(f.t, json.Unmarshal([]byte(want.members), &members))
		require.NoError(f.t, json.Unmarshal(d.Payload, &payload), name)
		for member, value := range members {
			assert.JSONEq(f.t, string(value), cmp.Or(string(payload[member]), "null"), "%s: %s", name, d.Payload)
		}
	}
	assert.Regexp(f.t, `summary-1.*summary-2`, string(deliveries[f.id(f.t, "summary-1/ann/EMAIL digest")].Payload))
	assert.Equal(f.t, f.kept.UserLink, deliveries[f.ids["receipt-waiting/ann/EMAIL"]].UnsubscribeURL)
	assert.Equal(f.t, "cancelled", one[string](f.bundle, `select request_outcome from @notifications where id = $1`, f.ids[pacedKey(1)]),
		"the release left this request's event to a later worker")
	_, err := f.people.ForTenant("leaving").Get(f.t.Context(), "gus")
	require.ErrorIs(f.t, err, notifyq.ErrNotFound, "the purge has finished")

	click := httptest.NewRequestWithContext(f.t.Context(), http.MethodPost, f.kept.UserLink, strings.NewReader("List-Unsubscribe=One-Click"))
	click.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response := httptest.NewRecorder()
	f.people.Handler().ServeHTTP(response, click)
	require.Equal(f.t, http.StatusOK, response.Code, "a link that the release sent still works")
	assert.Contains(f.t, f.turnedOff("ann"), "receipt EMAIL")
}
