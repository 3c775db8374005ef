package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing/fstest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// schema45Rows are the additional cases that a fixture of schema version 45 or later must contain. See also schema45Jobs.
var schema45Rows = map[string]string{
	"a waitlist":               `@category_usage where limit_key = '00000000-0000-0000-0000-000000000000'`,
	"a waitlist's member":      `@notification_queue q join @category_usage u on u.keep_until = q.next_attempt_at and u.channel like '% %'`,
	"a user's job in flight":   `@notification_queue q join @notifications n using (id) where q.status = 1 and n.user_id is not null`,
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
	cfg := users.Config{Templates: set, URL: "https://notify.example.test"}
	f.people, err = users.New(f.Pool, f.client, cfg)
	require.NoError(f.t, err)
	if f.kept.Declarations != nil {
		f.declareAgain(cfg)
	}

	for name := range f.jobs {
		if parts := strings.Split(name, "/"); len(parts) == 3 && !strings.Contains(name, " ") {
			f.ids[name] = f.noticeJob(parts[0], parts[1], parts[2])
		}
	}
	f.requireReplayed(f.people, f.kept.Notices)
	f.readUsers()
	f.readInboxes()
	f.readLimits()
}

func (f *releasedFeatures) noticeJob(key, user, channel string) uuid.UUID {
	f.t.Helper()
	return one[uuid.UUID](f.bundle, `select id from @notifications
		where starts_with(idempotency_key, $1 || '/') and user_id = $2 and channel = $3`, key, user, channel)
}

// requireReplayed repeats notices that the release stored.
func (f *releasedFeatures) requireReplayed(people *users.Client, notices []users.Notice) {
	f.t.Helper()
	require.NotEmpty(f.t, notices)
	for _, n := range notices {
		again, err := people.ForTenant("acme").Notify(f.t.Context(), n)
		require.NoError(f.t, err, n.Key)
		require.ElementsMatch(f.t, n.To, again.Replayed, n.Key)
		require.Empty(f.t, again.Jobs, n.Key)
	}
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
	require.Len(f.t, preferences, 8+2*len(f.kept.Declarations)) // each declaration has two channels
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
		item.ID = items[i].ID
		item.CreatedAt = items[i].CreatedAt
		item.Title = "Zoë"
		item.URL = "https://tracker.example.test/7"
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

// schema54Rows are the additional cases that a fixture of schema version 54 or later must contain. See also schema54Jobs.
var schema54Rows = map[string]string{
	"a budget":                   `@tenant_limits where budgets is not null`,
	"a budget's usage":           `(select tenant from @tenant_usage union all select tenant from @tenant_usage_log) u where tenant = chr(10)`,
	"a deleted budget":           `@operations where what = 'delete_budget'`,
	"an override's expiry":       `@category_policies where override and expire_after_seconds is not null`,
	"a declaration":              `@operations where actor = 'users.Open'`,
	"an export of a user":        `@operations where user_ref is not null`,
	"a scheduled item":           `@user_notices where scheduled_content is not null`,
	"a retracted notice":         `@user_notices where retracted_at is not null`,
	"a retraction's mark":        `@user_notices where category = ''`,
	"a retraction in flight":     `@notification_queue where cancel_reason = 'retracted'`,
	"a sensitive notice":         `@user_notices where sensitive_hash is not null`,
	"a user who got nothing":     `@user_notices where strpos(key, chr(10)) > 0`,
	"a whole channel turned off": `@user_preferences where category = '' and not enabled`,
	"a dead device":              `@user_contacts where dead_at is not null`,
	"a fallback of two devices":  `@notifications where cardinality(shared_primaries) = 2`,
	"a printed unread count":     `@notifications where unread_items is not null`,
	"a rendering":                `@notification_outcomes where rendering is not null`,
}

// schema54Jobs are the jobs that a fixture of schema version 54 or later has besides schema45Jobs.
var schema54Jobs = map[string]jobStates{
	// The budget is four jobs a day, and one of them is reserved.
	"budget-sent":        {"SENT", "", ""},
	"budget-sent-globex": {"SENT", "", ""},
	"budget-in-flight":   {"PROCESSING", "SENT", ""},
	"budget-waiting":     {"PENDING", "PENDING channel_budget", "SENT"},
	"budget-reserve":     {"PENDING", "SENT", ""},

	"expiry-ended":    {"FAILED expired", "", ""},
	"expiry-waiting":  {"PENDING", "FAILED expired", ""},
	"expiry-own":      {"PENDING", "SENT", "FAILED expired"},
	"expiry-override": {"PENDING", "SENT", "FAILED expired"},
	"not-allowed":     {"FAILED not_allowed", "SENT", ""},

	"opt-out-imported": {"PENDING", "CANCELLED suppressed", ""},
	"opt-out-channel":  {"PENDING", "CANCELLED suppressed", ""},
	"opt-out-erased":   {"PENDING", "CANCELLED suppressed", ""},

	// These would expire if users.Open undid the operator's change of their policy.
	"scheduled-soon/hana/EMAIL":  {"PENDING", "SENT", ""},
	"scheduled-later/hana/EMAIL": {"PENDING", "PENDING not_due", "SENT"},
	"secret/hana/EMAIL":          {"PENDING", "SENT", ""},

	"grouped/hana/EMAIL":            {"SENT", "", ""},
	"retracted-key/hana/EMAIL":      {"CANCELLED retracted", "", ""},
	"retracted-group/hana/EMAIL":    {"CANCELLED retracted", "", ""},
	"retracted-in-flight/lea/EMAIL": {"PROCESSING", "CANCELLED retracted", ""},

	"alert-sent/hana/PUSH":          {"SENT", "", ""},
	"alert-sent/hana/PUSH fallback": {"CANCELLED fallback_unused", "", ""},
	// The first device was removed, but the second one makes their fallback unnecessary.
	"alert-waiting/hana/PUSH.ios":          {"PENDING", "CANCELLED no_contact", ""},
	"alert-waiting/hana/PUSH":              {"PENDING", "SENT", ""},
	"alert-waiting/hana/PUSH.ios fallback": {"PENDING", "CANCELLED fallback_unused", ""},
}

// declareAgain starts the application with the release's declarations, which must not undo the operator's changes.
func (f *releasedFeatures) declareAgain(cfg users.Config) {
	f.t.Helper()
	ctx := f.t.Context()
	var err error
	f.app, err = users.Open(ctx, f.Pool, users.Setup{
		Config: cfg, Client: dbtest.WithMargins(notifyq.ClientConfig{Schema: f.Schema, Logger: slog.New(slog.DiscardHandler)}), Categories: f.kept.Declarations,
		Remote: map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: nil, notifyq.ChannelSMS: nil, notifyq.ChannelPush: nil, "CHAT": nil},
	})
	require.NoError(f.t, err)
	categories, err := f.people.Categories(ctx)
	require.NoError(f.t, err)
	assert.Equal(f.t, "Your alerts", categories["alert"].Title)
	reminder, err := f.client.Policies().Get(ctx, "reminder")
	require.NoError(f.t, err)
	assert.Zero(f.t, reminder.ExpireAfter)
}

// readSchema54 reads what schema version 54 added through the public API, before any worker runs.
func (f *releasedFeatures) readSchema54() {
	f.t.Helper()
	f.readBudgets()
	f.repeatNotices()
	f.readScheduledItems()
	f.readProfiles()
	f.replayPreference()

	revealed, err := f.app.Queue.Reveal(f.t.Context(), f.ids["alert-sent/hana/PUSH"], operator)
	require.NoError(f.t, err)
	assert.Equal(f.t, "unchanged", revealed.TemplateState)
	assert.Empty(f.t, revealed.Notes)
	assert.JSONEq(f.t, `{"title":"1 unread","body":"alert-sent"}`, string(revealed.Message))
}

func (f *releasedFeatures) readBudgets() {
	f.t.Helper()
	states, err := f.client.ChannelStates(f.t.Context())
	require.NoError(f.t, err)
	used := map[notifyq.Budget]int64{}
	for _, state := range states {
		if state.Budget.Daily > 0 {
			used[state.Budget] = state.BudgetUsed
		}
	}
	want := int64(3)
	if f.age == tenYears {
		want = 1 // the job in flight
	}
	assert.Equal(f.t, map[notifyq.Budget]int64{{Daily: 4, Reserve: 1}: want}, used)
}

// repeatNotices checks that the release's retractions and its hash of a sensitive notice still apply.
func (f *releasedFeatures) repeatNotices() {
	f.t.Helper()
	ctx, acme := f.t.Context(), f.people.ForTenant("acme")
	require.Len(f.t, f.kept.Retracted, 4)
	for _, n := range f.kept.Retracted {
		n.To = []string{"ben"} // he has no record of the notice, so only the retraction's mark can stop it
		result, err := acme.Notify(ctx, n)
		require.NoError(f.t, err, n.Key)
		assert.Equal(f.t, users.Result{Unreached: n.To, Retracted: true}, result, n.Key)
	}
	secret := f.kept.Notices[slices.IndexFunc(f.kept.Notices, func(n users.Notice) bool { return n.Sensitive })]
	secret.Data = []byte(`{"author":"Zoë","comment":"another secret"}`)
	_, err := acme.Notify(ctx, secret)
	require.ErrorIs(f.t, err, notifyq.ErrKeyReused)
}

// readScheduledItems checks that the items that are due have appeared, and that no retracted one has.
func (f *releasedFeatures) readScheduledItems() {
	f.t.Helper()
	page, err := f.people.ForTenant("acme").Inbox(f.t.Context(), "hana", users.InboxParams{})
	require.NoError(f.t, err)
	want := []string{"scheduled-soon", "grouped"}
	if f.age == tenYears {
		want = []string{"scheduled-later", "scheduled-soon", "grouped"}
	}
	var bodies []string
	for _, item := range page.Items {
		bodies = append(bodies, item.Body)
	}
	require.Equal(f.t, want, bodies)
	grouped := page.Items[len(want)-1]
	assert.Equal(f.t, "order-7", grouped.Group)
	assert.JSONEq(f.t, `{"order":7}`, string(grouped.Data))
}

// readProfiles checks why channels were skipped, where choices came from, and that a dead device can be restored.
func (f *releasedFeatures) readProfiles() {
	f.t.Helper()
	ctx, acme := f.t.Context(), f.people.ForTenant("acme")
	facts := func(user string) (all []string) {
		profile, err := acme.Explain(ctx, user, users.ExplainParams{Limit: 50})
		require.NoError(f.t, err)
		for _, c := range profile.User.Contacts {
			all = append(all, fmt.Sprintf("%s dead=%t", c.Address, c.Dead))
		}
		for _, c := range profile.Preferences {
			all = append(all, fmt.Sprintf("%s %s enabled=%t by %s", c.Category, c.Channel, c.Enabled, c.Source))
		}
		for _, n := range profile.Notices {
			for _, o := range n.Outcomes {
				all = append(all, fmt.Sprintf("%s %s %s %s", n.Key, o.Channel, o.Status, o.Code))
			}
		}
		return all
	}
	assert.Contains(f.t, facts("ben"), "unreached PUSH SKIPPED no_contact")
	assert.Contains(f.t, facts("hana"), "secret INBOX SKIPPED sensitive")
	assert.Contains(f.t, facts("jon"), "receipt EMAIL enabled=false by api")
	assert.Subset(f.t, facts("ivo"), []string{"reminder EMAIL enabled=false by import", "ivos-phone dead=true"})

	_, err := f.client.Suppressions().Remove(ctx, notifyq.SuppressionFilter{Channel: notifyq.ChannelPush, Address: "ivos-phone"}, operator)
	require.NoError(f.t, err)
	assert.Contains(f.t, facts("ivo"), "ivos-phone dead=false")
}

// replayPreference loses a user's choice, as a restore can, and repeats it from the release's events.
func (f *releasedFeatures) replayPreference() {
	f.t.Helper()
	require.EqualValues(f.t, 1, f.exec(`delete from @user_preferences where category = ''`))
	f.replayEvents(notifyqtype.TopicPreferenceChanged)
	assert.Contains(f.t, f.turnedOff("jon"), "receipt EMAIL")
}

// replayEvents replays the release's restore events of one topic.
func (f *releasedFeatures) replayEvents(topic string) {
	f.t.Helper()
	events := column[string](f.released, `select convert_from(body, 'UTF8') from @outbox_events where topic = $1`, topic)
	_, err := f.app.Queue.Replay(f.t.Context(), notifyq.ReplayParams{Events: strings.NewReader(strings.Join(events, "\n")), Operation: operator})
	require.NoError(f.t, err)
}

// retractGroup retracts a notice that the release stored.
func (f *releasedFeatures) retractGroup() {
	f.t.Helper()
	retracted, err := f.people.ForTenant("acme").Retract(f.t.Context(), users.Retraction{Group: "order-7"})
	require.NoError(f.t, err)
	assert.Equal(f.t, users.Retracted{Notices: 1, Items: 1}, retracted)
}
