package integration

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// firstWithCopy is the schema version of the first release that has the fixture copy.sql.
const firstWithCopy = 87

// copyRows are the cases that copy.sql must contain, in the tables of its release.
var copyRows = map[string]string{
	"a choice of one channel":     `@user_preferences where category <> '' and category_off_at is null and source = 'api'`,
	"a choice of a whole channel": `@user_preferences where category = '' and not enabled and source = 'api'`,
	"a whole category turned off": `@user_preferences where category_off_at is not null`,
	"a channel turned on again":   `@user_preferences where category = '' and reset_at = 'epoch'`,
	"a removed opt-out":           `@user_preferences where category <> '' and reset_at = 'epoch'`,
	"a dated reset":               `@user_preferences where reset_at > 'epoch'`,
	"an imported opt-in":          `@user_preferences where enabled and changed_at = 'epoch' and source = 'import'`,
	"a backdated opt-out":         `@user_preferences where not enabled and changed_at < source_at and source = 'import'`,
	"a backdated category":        `@user_preferences where category_off_at < source_at and source = 'import'`,
	"an address's entry":          `@suppressions where address is not null`,
	"the copy of an entry":        `@user_preferences where source = 'address'`,
	"an erased user's hash":       `@suppressions where address is null`,
	"a waiting sign-up":           `@notice_requests where new_users is not null and next_attempt_at < 'infinity'`,
	"a held copy":                 `@database_origins where copied_at is not null and decision is null`,
	"a held job":                  `@notification_queue where next_attempt_at = 'infinity'`,
	"a held sign-up":              `@notice_requests where next_attempt_at = 'infinity'`,
	"a held delivery":             `@webhook_deliveries where next_attempt_at = 'infinity'`,
	"a delivery's attempts":       `@webhook_deliveries where attempts is not null`,
}

const fax = notifyq.Channel("FAX") // news does not declare it

// declaredChoices are the categories and channels of testdata/released/maker/choices.go. Only offers by email need an opt-in.
var declaredChoices = []string{"news EMAIL", "news SMS", "offers EMAIL", "offers SMS", "orders FAX"}

// releasedChoices lists what each user of that file must not get. "news FAX" means that she has turned off the whole category.
var releasedChoices = map[string][]string{
	"undecided":   {"offers EMAIL"},
	"channel-off": {"news EMAIL", "offers EMAIL"},
	"opted-in":    {},

	"all-email-off":          {"news EMAIL", "offers EMAIL"},
	"all-email-off-but-news": {"offers EMAIL"},
	"all-email-on-again":     {"news SMS"},
	"all-email-on-but-news":  {"news EMAIL", "news SMS", "news FAX", "offers EMAIL"},

	"category-off":         {"news EMAIL", "news SMS", "news FAX", "offers EMAIL"},
	"category-off-but-sms": {"news EMAIL", "news FAX", "offers EMAIL"},
	"category-on-again":    {"offers EMAIL"},

	"removed":               {"offers EMAIL"},
	"removed-from-category": {"news SMS", "news FAX", "offers EMAIL"},

	"imported-opt-in":    {},
	"imported-opt-out":   {"news EMAIL", "offers EMAIL"},
	"signed-up":          {"news EMAIL", "offers EMAIL"},
	"backdated-channel":  {"news EMAIL"},
	"backdated-category": {"news EMAIL", "news FAX", "offers EMAIL"},

	"unsubscribed":     {"news EMAIL", "offers EMAIL"},
	"moved":            {"news EMAIL", "offers EMAIL"},
	"succeeded":        {"news EMAIL", "offers EMAIL"},
	"succeeded-before": {"news EMAIL", "offers EMAIL"},

	"held-sign-up":          {"news SMS", "offers EMAIL"},
	"waiting-channel-off":   {"news EMAIL", "offers EMAIL"},
	"waiting-all-email-off": {"news EMAIL", "offers EMAIL"},
	"waiting-category-off":  {"news EMAIL", "news SMS", "news FAX", "offers EMAIL"},
	"waiting-opt-in":        {},
	"waiting-stored":        {"news EMAIL", "offers EMAIL"},
	"waiting-outranked":     {"offers EMAIL"},
}

func addressOf(user string, channel notifyq.Channel) string {
	if channel == notifyq.ChannelEmail {
		return user + "@choices.test"
	}
	return user + "@" + strings.ToLower(string(channel)) + ".choices.test"
}

// releasedCopy is the fixture copy.sql after the migrations, with a worker that has not started.
type releasedCopy struct {
	*released
	acme     *users.Client
	cfg      notifyq.WorkerConfig
	provider *courier
	webhooks notifyqtest.WebhookSender
}

// eachReleasedCopy runs a test on the copy of each release that has one.
func eachReleasedCopy(t *testing.T, test func(*testing.T, *releasedCopy)) {
	for name, version := range releasedSchemas(t) {
		if version < firstWithCopy {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, openReleasedCopy(t, name, version))
		})
	}
}

func openReleasedCopy(t *testing.T, name string, version int) *releasedCopy {
	t.Helper()
	c := &releasedCopy{released: openReleased(t, name+"/copy.sql", version, time.Hour), provider: accepting()}
	c.requireRows(copyRows)
	c.migrateFrom(version)
	c.shadowClockInFunctions()

	var kept struct {
		EncryptionKey string
		Templates     map[string]string
	}
	text, err := os.ReadFile(releasedDir + name + "/application.json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &kept))

	files := fstest.MapFS{}
	for name, text := range kept.Templates {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	set, err := templates.New(templates.Config{FS: files})
	require.NoError(t, err)
	people, err := users.New(c.Pool, c.client, users.Config{Templates: set, URL: "https://notify.example.test"})
	require.NoError(t, err)
	c.acme = people.ForTenant("acme")

	c.cfg = c.config(c.provider)
	c.cfg.Providers[notifyq.ChannelSMS] = c.cfg.Providers[notifyq.ChannelEmail]
	c.cfg.Providers[fax] = c.cfg.Providers[notifyq.ChannelEmail]
	c.cfg.UnsubscribeURL = "https://notify.example.test/unsubscribe"
	c.cfg.TenantWebhooks = &notifyq.TenantWebhooks{
		EncryptionKeys: []string{kept.EncryptionKey},
		Sender:         &c.webhooks,
		Relay:          notifyq.RelayConfig{PollInterval: 50 * time.Millisecond},
	}
	people.Attach(&c.cfg)
	return c
}

// awaitIdle waits until no notice request or job is left.
func (c *releasedCopy) awaitIdle() {
	c.t.Helper()
	c.awaitRowCount(`@notice_requests where outcome is null`, 0)
	c.awaitRowCount(`@notification_queue`, 0)
}

// received counts the messages to a user that contain text.
func (c *releasedCopy) received(user string, channel notifyq.Channel, text string) int {
	count := 0
	for _, d := range c.provider.all() {
		if d.Recipient == addressOf(user, channel) && strings.Contains(string(d.Payload), text) {
			count++
		}
	}
	return count
}

// assertReceived checks that a user got text once, unless she has turned its category off on that channel.
func (c *releasedCopy) assertReceived(user, category string, channel notifyq.Channel, text string) {
	c.t.Helper()
	want := 1
	if slices.Contains(releasedChoices[user], category+" "+string(channel)) {
		want = 0
	}
	assert.Equal(c.t, want, c.received(user, channel, text), "%s: %s by %s", user, text, channel)
}

func (c *releasedCopy) assertPreferences(except ...string) {
	c.t.Helper()
	for user, off := range releasedChoices {
		if slices.Contains(except, user) {
			continue
		}

		preferences, err := c.acme.Preferences(c.t.Context(), user)
		require.NoError(c.t, err, user)

		var listed []string
		for _, p := range preferences {
			name := p.Category + " " + string(p.Channel)
			listed = append(listed, name)
			assert.Equal(c.t, !slices.Contains(off, name), p.Enabled, "%s: %s", user, name)
		}
		assert.Equal(c.t, declaredChoices, listed, user)
	}
}

// scheduleNews schedules a job for an address. It names the user only if withUser is set.
func (c *releasedCopy) scheduleNews(text, user string, channel notifyq.Channel, withUser bool) {
	c.t.Helper()
	n := notifyq.Notification{
		Tenant:         "acme",
		IdempotencyKey: strings.Join([]string{text, user, string(channel)}, "-"),
		Category:       "news",
		Channel:        channel,
		Recipient:      addressOf(user, channel),
		Payload:        []byte(`{"text":"` + text + `"}`),
	}
	if withUser {
		n.User = user
	}

	_, err := c.client.Schedule(c.t.Context(), n)
	require.NoError(c.t, err)
}

func TestSystemReleasedDataShowsEveryChoice(t *testing.T) {
	t.Parallel()
	eachReleasedCopy(t, func(_ *testing.T, c *releasedCopy) {
		c.assertPreferences("waiting-stored") // a stored user's sign-up shows only after a worker has applied it
	})
}

func TestSystemReleasedDataObeysEveryChoice(t *testing.T) {
	t.Parallel()
	eachReleasedCopy(t, func(t *testing.T, c *releasedCopy) {
		channels := []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, fax}
		declared := channels[:2]

		// These jobs are older than any worker, so they also meet the sign-ups that still wait.
		require.NoError(t, c.client.ReleaseCopy(t.Context(), operator))
		for user := range releasedChoices {
			for _, channel := range channels {
				c.scheduleNews("plain-job", user, channel, false)
			}
		}
		c.scheduleNews("plain-job", "erased", notifyq.ChannelEmail, false)
		c.scheduleNews("plain-job", "erased", notifyq.ChannelSMS, false)

		c.start(c.cfg)
		c.awaitIdle()
		c.assertPreferences()

		for user := range releasedChoices {
			for _, category := range []string{"news", "offers"} {
				_, err := c.acme.Notify(t.Context(), users.Notice{
					Key:      category,
					Category: category,
					Template: "mention",
					To:       []string{user},
					Data:     []byte(`{"author":"Zoë","comment":"notice-of-` + category + `"}`),
				})
				require.NoError(t, err, user)
			}
			for _, channel := range channels {
				c.scheduleNews("users-job", user, channel, true)
			}
		}
		c.awaitIdle()

		for user := range releasedChoices {
			for _, channel := range declared {
				c.assertReceived(user, "news", channel, "notice-of-news")
				c.assertReceived(user, "offers", channel, "notice-of-offers")
				if strings.HasPrefix(user, "waiting-") || user == "held-sign-up" {
					c.assertReceived(user, "news", channel, user) // the sign-up's own notice
				}
			}

			for _, channel := range channels {
				c.assertReceived(user, "news", channel, "users-job")
				c.assertReceived(user, "news", channel, "plain-job")
			}
		}
		assert.Zero(t, c.received("erased", notifyq.ChannelEmail, "plain-job"))
		assert.Equal(t, 1, c.received("erased", notifyq.ChannelSMS, "plain-job"))
		c.CheckInvariants(t)
	})
}

func TestSystemReleasedDataOfACopyStaysHeld(t *testing.T) {
	t.Parallel()
	eachReleasedCopy(t, func(t *testing.T, c *releasedCopy) {
		ctx := t.Context()
		held := one[uuid.UUID](c.bundle, `select id from @notifications where idempotency_key = 'held-job'`)

		c.start(c.cfg)
		require.Eventually(t, func() bool {
			return c.received("waiting-opt-in", notifyq.ChannelEmail, "") == 1 // it was requested after the copy was made
		}, patience, poll)

		explanation, err := c.client.Explain(ctx, held)
		require.NoError(t, err)
		require.Equal(t, notifyqtype.CauseDatabaseCopied, explanation.Causes[0].Code)
		require.Zero(t, c.provider.times()[held])
		require.Zero(t, c.received("held-sign-up", notifyq.ChannelEmail, ""))
		require.Empty(t, c.webhooks.Requests())

		require.NoError(t, c.client.ReleaseCopy(ctx, operator))
		c.awaitIdle()
		c.awaitRowCount(`@webhook_deliveries where published_at is null`, 0)

		assert.Equal(t, 1, c.provider.times()[held])
		assert.Equal(t, 1, c.received("held-sign-up", notifyq.ChannelEmail, ""))
		c.assertWebhooks()
		c.CheckInvariants(t)
	})
}

// assertWebhooks checks that the endpoints have kept their headers, their format and their earlier attempts.
func (c *releasedCopy) assertWebhooks() {
	c.t.Helper()
	sent := map[string]notifyq.WebhookRequest{}
	for _, r := range c.webhooks.Requests() {
		sent[r.Endpoint.Name] = r
		assert.Equal(c.t, "key-of-"+r.Endpoint.Name, r.Header.Get("X-Api-Key"))
	}
	require.Len(c.t, c.webhooks.Requests(), 2)
	assert.Contains(c.t, string(sent["good"].Body), `"data":{"name":"held"}`)
	assert.JSONEq(c.t, `{"name":"retrying"}`, string(sent["refusing"].Body))

	secret := base64.StdEncoding.EncodeToString([]byte("the plain secret of an earlier system"))
	verifier, err := standardwebhooks.NewWebhook(secret)
	require.NoError(c.t, err)
	assert.NoError(c.t, verifier.VerifyIgnoringTimestamp(sent["refusing"].Body, sent["refusing"].Header))

	client := c.newClient(c.Pool, notifyq.ClientConfig{TenantWebhooks: c.cfg.TenantWebhooks})
	delivery, err := client.ForTenant(billedTenant).WebhookEndpoints().Delivery(c.t.Context(), "refusing", sent["refusing"].EventID)
	require.NoError(c.t, err)
	require.Equal(c.t, []int{http.StatusServiceUnavailable, http.StatusOK}, attemptStatuses(delivery))
	assert.Contains(c.t, delivery.Attempts[0].Response, "down for maintenance")
}
