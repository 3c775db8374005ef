package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/users"
)

// schema58Rows are the additional cases that a fixture of schema version 58 or later must contain. See also schema58Jobs.
var schema58Rows = map[string]string{
	"a frequency":                 `@user_timings where frequency = 'weekly'`,
	"a user's quiet hours":        `@user_timings where quiet_start is not null`,
	"a chosen digest's item":      `@notifications join @notification_queue using (id) where digest_key = 'notifyq:timing' and digest_size is null`,
	"a whole category turned off": `@user_preferences where category_off_at is not null`,
	"an item that expires":        `@user_notices where expires_at is not null`,
	"an item's time of storage":   `@user_notices where stored_at is not null`,
}

// schema58Jobs are the jobs that a fixture of schema version 58 or later has besides schema54Jobs and storedDigests.
var schema58Jobs = map[string]jobStates{
	"after-built-chosen":        {"SENT", "", ""},
	"after-built-chosen-plain":  {"SENT", "", ""},
	"after-built-summary":       {"SENT", "", ""},
	"after-built-summary-plain": {"SENT", "", ""},

	"asleep-deferred/quin/EMAIL": {"PENDING", "PENDING user_timing", "SENT"},
	"asleep-waiting/quin/EMAIL":  {"PENDING", "PENDING user_timing", "SENT"},
	"asleep-deferred/rex/EMAIL":  {"PENDING", "SENT", ""}, // see changeTimings

	"hook-sent/wes/CHAT":    {"SENT", "", ""},
	"hook-waiting/wes/CHAT": {"PENDING", "SENT", ""},
	"hook-waiting/xia/CHAT": {"PENDING", "CANCELLED no_contact", ""},

	"offer-declined/zed/EMAIL": {"PENDING", "CANCELLED preference", ""},
}

// A storedDigest has two items, whose notices have the keys key-1 and key-2. Each item's text contains its key.
type storedDigest struct {
	key     string
	user    string
	channel notifyq.Channel
	built   bool // the release built the digest, and its first attempt failed
	later   bool // it is not due after an hour
}

// The keys with "summary" are the application's digests. Users chose the others.
var storedDigests = []storedDigest{
	{key: "daily", user: "mia", channel: "EMAIL"},
	{key: "daily", user: "mia", channel: "CHAT"},
	{key: "daily-plain", user: "ned", channel: "EMAIL"},
	{key: "daily-plain", user: "ned", channel: "CHAT"},
	{key: "daily-html", user: "noa", channel: "EMAIL"},
	{key: "weekly", user: "ola", channel: "EMAIL", later: true},
	{key: "weekly", user: "pia", channel: "EMAIL"}, // see changeTimings
	{key: "summary-plain", user: "ned", channel: "EMAIL"},
	{key: "built-chosen", user: "sam", channel: "EMAIL", built: true},
	{key: "built-chosen-plain", user: "tess", channel: "EMAIL", built: true},
	{key: "built-summary", user: "uma", channel: "EMAIL", built: true},
	{key: "built-summary-plain", user: "vic", channel: "EMAIL", built: true},
}

func releasedHook(user string) string { return "https://chat.example.test/hooks/" + user }

// items returns a digest's items, by the keys of their notices.
func (f *releasedFeatures) items(d storedDigest) map[string]notifyq.Job {
	f.t.Helper()
	items := map[string]notifyq.Job{}
	for _, key := range []string{d.key + "-1", d.key + "-2"} {
		items[key] = f.job(f.noticeJob(key, d.user, string(d.channel)))
	}
	return items
}

// takeDigests checks the stored jobs of storedDigests, and removes them from jobs.
func (f *releasedFeatures) takeDigests(jobs map[uuid.UUID]notifyq.Job) {
	f.t.Helper()
	for _, d := range storedDigests {
		for key, item := range f.items(d) {
			require.NotNil(f.t, item.Digest, key)
			require.Equal(f.t, d.built, item.DigestID != uuid.Nil, key)
			require.Equal(f.t, notifyq.StatusPending, f.job(cmp.Or(item.DigestID, item.ID)).Status, key)

			delete(jobs, item.ID)
			delete(jobs, item.DigestID)
		}
	}
}

// readSchema58 uses what schema version 58 added through the public API, before any worker runs.
func (f *releasedFeatures) readSchema58() {
	f.t.Helper()
	plain, err := users.New(f.Pool, f.client, users.Config{})
	require.NoError(f.t, err)
	f.requireReplayed(plain, f.kept.PlainNotices)

	f.readTimings()
	f.changeTimings()
	f.connectHookAgain()
	f.assertOffers()
	assert.Subset(f.t, f.turnedOff("zed"), []string{"offer EMAIL", "offer INBOX"})
}

func (f *releasedFeatures) readTimings() {
	f.t.Helper()
	for user, want := range map[string][]string{
		"mia":  {"activity EMAIL daily", "activity CHAT daily"},
		"ola":  {"activity EMAIL weekly", "activity CHAT weekly"},
		"quin": {"activity EMAIL immediately", "activity CHAT immediately", "20:00 to 08:00"},
	} {
		timing, err := f.people.ForTenant("acme").Timing(f.t.Context(), user)
		require.NoError(f.t, err)

		var got []string
		for _, choice := range timing.Frequencies {
			got = append(got, fmt.Sprintf("%s %s %s", choice.Category, choice.Channel, choice.Frequency))
		}
		if quiet := timing.QuietHours; quiet.From != "" {
			got = append(got, quiet.From+" to "+quiet.Until)
		}
		assert.Equal(f.t, want, got, user)
	}
}

// replayTimings loses all timing choices, as a restore can, and repeats them from the release's events.
func (f *releasedFeatures) replayTimings() {
	f.t.Helper()
	lost := f.exec(`delete from @user_timings`)
	f.replayEvents(notifyqtype.TopicTimingChanged)
	assert.EqualValues(f.t, lost, f.count(`@user_timings`))
	f.readTimings()
}

// changeTimings ends two users' choices, which must free the jobs that the release made wait.
func (f *releasedFeatures) changeTimings() {
	f.t.Helper()
	immediately := users.FrequencyChoice{Category: "activity", Channel: notifyq.ChannelEmail, Frequency: users.Immediately}
	for user, change := range map[string]users.Timing{
		"pia": {Frequencies: []users.FrequencyChoice{immediately}},
		"rex": {QuietHours: &users.QuietHours{}},
	} {
		_, err := f.people.ForTenant("acme").SetTiming(f.t.Context(), user, change)
		require.NoError(f.t, err)
	}
}

// connectHookAgain checks that a hook keeps the name that the release derived. A second name would post every message twice.
func (f *releasedFeatures) connectHookAgain() {
	f.t.Helper()
	acme := f.people.ForTenant("acme")
	stored, err := acme.Devices(f.t.Context(), "wes")
	require.NoError(f.t, err)

	require.NoError(f.t, acme.AddDevice(f.t.Context(), "wes", users.Device{Channel: "CHAT", WebhookURL: releasedHook("wes")}))
	devices, err := acme.Devices(f.t.Context(), "wes")
	require.NoError(f.t, err)
	assert.Equal(f.t, stored, devices)
}

// assertOffers checks that Yan's inbox has the given items, and one that expires after a day.
func (f *releasedFeatures) assertOffers(want ...string) {
	f.t.Helper()
	if f.age < day {
		want = append(want, "offer-expiring")
	}
	page, err := f.people.ForTenant("acme").Inbox(f.t.Context(), "yan", users.InboxParams{})
	require.NoError(f.t, err)

	var keys []string
	for _, item := range page.Items {
		keys = append(keys, item.Key)
	}
	assert.Equal(f.t, want, keys)
}

// requireSchema58Delivered checks the digests, a chat hook's message, and the inbox item of the resumed group.
func (f *releasedFeatures) requireSchema58Delivered(deliveries map[uuid.UUID]notifyq.Delivery, times map[uuid.UUID]int) {
	f.t.Helper()
	for _, d := range storedDigests {
		for key, item := range f.items(d) {
			name := strings.Join([]string{key, d.user, string(d.channel)}, "/")
			if d.later && f.age != tenYears {
				assert.Equal(f.t, notifyq.StatusPending, item.Status, name)
				continue
			}

			carrier := cmp.Or(item.DigestID, item.ID)
			delivery := deliveries[carrier]
			assert.Equal(f.t, 1, times[carrier], name)
			assert.Equal(f.t, item.Recipient, delivery.Recipient, name)

			var shown struct{ Text, HTML string }
			require.NoError(f.t, json.Unmarshal(delivery.Payload, &shown), name)
			assert.Contains(f.t, shown.Text+shown.HTML, key, name)
			if d.key == "daily-html" {
				assert.Contains(f.t, shown.HTML, "https://tracker.example.test/"+key, name)
			}
			if d.channel == "CHAT" {
				assert.Contains(f.t, string(delivery.Payload), releasedHook(d.user), name)
			}
		}
	}

	posted := string(deliveries[f.ids["hook-waiting/wes/CHAT"]].Payload)
	assert.Contains(f.t, posted, "Zoë: hook-waiting")
	assert.Contains(f.t, posted, releasedHook("wes"))

	f.assertOffers("offer-paused")
}

// requirePublished checks that each of the application's waiting events was published once, unchanged.
func (f *releasedFeatures) requirePublished(publisher *post) {
	f.t.Helper()
	for _, want := range f.kept.Events {
		sent := publisher.sent(want.ID)
		require.Len(f.t, sent, 1, want.Topic)
		assert.Equal(f.t, want, asWritten(sent[0]))
	}

	if f.version >= 61 {
		f.requirePublishedInOrder(publisher)
	}
}
