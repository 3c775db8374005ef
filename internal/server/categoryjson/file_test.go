package categoryjson_test

import (
	"fmt"
	"io/fs"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/categoryjson"
	"github.com/notifyq/notifyq/internal/starter"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

var server = categoryjson.Server{
	Channels: []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, "PUSH.ios"},
	HasUsers: true,
	HasURL:   true,
}

// everyMember equals everyField. It also has spellings that the HTTP API accepts.
const everyMember = `{"mention": {
  "name": "mention", "title": "Erwähnungen", "description": "Somebody named you",
  "via": [
    {"channel": "inbox", "expire": true, "optIn": true},
    {"channel": " email", "digestSeconds": 6e1, "unlessRead": true, "offerDigestAt": "08:00", "offerQuietHours": true},
    {"channel": "PUSH", "fallback": "SMS", "fallbackAfterSeconds": 300, "delaySeconds": 5.0, "optIn": null}
  ],
  "policy": {
    "unsubscribe": true, "timeZone": "UTC", "expireAfterSeconds": 864000, "fallbackOnUndeliveredSeconds": 60,
    "limits": [{"max": 2, "windowSeconds": 3600, "channel": "push", "drop": true}],
    "quietHours": [{"from": "21:00", "until": "08:00", "days": ["Sat", "sunday"], "channel": "SMS"}]
  }
}}`

var everyField = map[string]users.Declaration{"mention": {
	Title:       "Erwähnungen",
	Description: "Somebody named you",
	Via: []users.Via{
		{Channel: users.Inbox, Expire: true, OptIn: true},
		{Channel: "EMAIL", Digest: time.Minute, UnlessRead: true, OfferDigestAt: "08:00", OfferQuietHours: true},
		{Channel: "PUSH", Fallback: "SMS", FallbackAfter: 5 * time.Minute, Delay: 5 * time.Second},
	},
	Policy: &notifyq.Policy{
		Unsubscribe:           true,
		TimeZone:              "UTC",
		ExpireAfter:           240 * time.Hour,
		FallbackOnUndelivered: time.Minute,
		Limits:                []notifyq.CategoryLimit{{Max: 2, Window: time.Hour, Channel: "PUSH", Drop: true}},
		QuietHours:            []notifyq.QuietHours{{From: "21:00", Until: "08:00", Days: []time.Weekday{6, 0}, Channel: "SMS"}},
	},
}}

func TestPriorityAndSensitiveNeedNotices(t *testing.T) {
	t.Parallel()
	const email = `"via": [{"channel": "EMAIL"}], `
	code := parse(t, `{"a": {`+email+`"priority": "high", "sensitive": true, "policy": {}}}`).Declarations["a"]
	require.Equal(t, notifyq.PriorityHigh, code.Priority)
	require.True(t, code.Sensitive)

	for members, want := range map[string]string{
		`"priority": "HIGH"`:                               "a.via is required with priority or sensitive",
		`"sensitive": true`:                                "a.via is required with priority or sensitive",
		email + `"priority": "urgent"`:                     "a.priority must be",
		`"via": [{"channel": "INBOX"}], "sensitive": true`: "a.sensitive cannot be combined with INBOX",
	} {
		require.Contains(t, mistakesIn(t, `{"a": {`+members+`, "policy": {}}}`, server), want)
	}
}

func parse(t *testing.T, text string) *categoryjson.File {
	t.Helper()
	file, err := categoryjson.Parse("f", []byte(text), server)
	require.NoError(t, err)
	return file
}

func mistakesIn(t *testing.T, text string, s categoryjson.Server) string {
	t.Helper()
	file, err := categoryjson.Parse("f", []byte(text), s)
	require.Error(t, err, text)
	require.Nil(t, file)
	return err.Error()
}

func TestFilesAreReadAsEditorsSaveThem(t *testing.T) {
	t.Parallel()
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(everyMember)
	require.NoError(t, err)

	for _, text := range []string{everyMember, "\uFEFF" + strings.ReplaceAll(everyMember, "\n", "\r\n"), utf16} {
		require.Equal(t, everyField, parse(t, text).Declarations)
	}
}

func TestEveryMistakeHasItsPlace(t *testing.T) {
	t.Parallel()
	const text = `{
  "login-code": {"title": "Schlüssel", "via": [{"channel": "EMAIL"}], "policy": {"esential": true, "ttl": 600}},
  "mention": {
    "via": [
      {"channel": "EMIAL"},
      {"channel": "SMS", "delaySeconds": -1},
      {"chanel": "PUSH"},
      {"channel": "INBOX", "optIn": "yes", "optIn": true}
    ]
  },
  "news": {"policy": {"limits": [{"max": 0, "windowSeconds": 60}, {"windowSeconds": 60}]}},
  "News": {"policy": {}}
}`

	require.Equal(t, `f:2:82: login-code.policy.esential is unknown; did you mean essential?
f:2:100: login-code.policy.ttl is unknown
f:3:3: mention.policy is required; set Essential if users must not opt out, Unsubscribe to add a link, or neither in an empty policy
f:5:8: mention.via[0].channel must name only this server's channels: EMAIL, SMS, PUSH.ios
f:6:26: mention.via[1].delaySeconds must be from 0 to 90 days
f:7:7: mention.via[2].channel is required
f:7:8: mention.via[2].chanel is unknown; did you mean channel?
f:8:28: mention.via[3].optIn must be true or false
f:8:44: mention.via[3].optIn must not be repeated
f:11:35: news.policy.limits[0].max must be between 1 and 10,000
f:11:67: news.policy.limits[1].max must be between 1 and 10,000
f:12:3: News must differ from other entries in more than case`, mistakesIn(t, text, server))
}

func TestWrongFilesAreRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, want string }{
		{``, `f:1:1: must be valid JSON`},
		{`[]`, `f: must be a JSON object`},
		{"{\n  \"a\": {\"policy\": {}},\n}", `f:3:1: must be valid JSON`},
		{`{"a": {"title": "\u0000"}}`, `f:1:18: must not contain U+0000`},
		{`{"a": null}`, `f:1:2: a must be an object`},
		{`{"a b": {"policy": {}}}`, `f:1:2: "a b" must`},
		{`{"a": {"policy": {}}, "a": {"policy": {}}}`, `f:1:23: a must not be repeated`},
		{`{"a": {"policy": null}}`, `f:1:8: a.policy is required`},
		{`{"a": {"Name": "a", "policy": {}}}`, `f:1:8: a.Name is unknown; did you mean name?`},
		{`{"a": {"name": "b", "policy": {}}}`, `f:1:8: a.name must be omitted or match`},
		{`{"a": {"policy.essential": true, "policy": {}}}`, `f:1:8: a.policy.essential is unknown`},
		{`{"a": {"policy": {"reason": "b"}}}`, `f:1:19: a.policy.reason must be omitted`},
		{`{"a": {"title": "A", "policy": {}}}`, `f:1:2: a.via is required with title`},
		{`{"a": {"via": [], "policy": {}}}`, `f:1:8: a.via must have 1 to 8 entries`},
		{`{"a": {"via": "SMS", "title": "A", "policy": {}}}`, `f:1:8: a.via must be an array`},
		{`{"a": {"policy": {"quietHours": [{"from": "21:00", "until": "08:00"}]}}}`, `f:1:8: a.policy.timeZone is required`},
		{`{"a": {"policy": {"limits": [{"max": 1, "windowSeconds": 1, "channel": "INBOX"}]}}}`, `f:1:61: a.policy.limits[0].channel names`},
		{
			`{"a": {"via": [{"channel": "SMS", "digestSeconds": 60}], "policy": {"expireAfterSeconds": 60}}}`,
			`f:1:35: a.via[0].digestSeconds must be shorter than policy.expireAfterSeconds`,
		},
	} {
		got := mistakesIn(t, c.text, server)
		assert.Regexp(t, "^"+regexp.QuoteMeta(c.want)+".*$", got, "one line for "+c.text)
	}
}

func TestAFileMustSuitItsServer(t *testing.T) {
	t.Parallel()
	plain := categoryjson.Server{Channels: server.Channels}
	const text = `{"a": {"via": [{"channel": "SMS"}], "policy": {"unsubscribe": true}, "templates": ["welcome", "b"]}}`
	require.Equal(t, `f:1:8: a.via requires USERS=true
f:1:48: a.policy.unsubscribe requires PUBLIC_URL, to which the links lead
f:1:70: a.templates requires TEMPLATES_DIR`, mistakesIn(t, text, plain))

	_, err := categoryjson.Parse("f", []byte(`{"a": {"policy": {"essential": true}}}`), plain)
	require.NoError(t, err, "a policy needs no users")

	withStarter := server
	withStarter.Templates, err = templates.New(templates.Config{FS: starter.FS, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	require.Equal(t, `f:1:70: a.templates needs the file welcome/sms.tmpl for the channel SMS
f:1:70: a.templates needs the file b/sms.tmpl for the channel SMS`, mistakesIn(t, text, withStarter))
}

func TestLimits(t *testing.T) {
	t.Parallel()
	entries := func(n int, value string) string {
		var all []string
		for i := range n {
			all = append(all, fmt.Sprintf("\n\"c%d\": %s", i, value))
		}
		return "{" + strings.Join(all, ",") + "}"
	}

	require.Len(t, parse(t, entries(200, `{"policy": {}}`)).Declarations, 200)
	require.Equal(t, "f:202:1: c200 exceeds the limit of 200 entries", mistakesIn(t, entries(201, `{"policy": {}}`), server))

	lines := strings.Split(mistakesIn(t, entries(200, `{}`), server), "\n")
	require.Equal(t, []string{"f: has more than these 100 mistakes"}, lines[100:])

	names := `{"via": [{"channel": "SMS"}], "policy": {}, "templates": [` + strings.Repeat(`"a",`, 100) + `"a"]}`
	require.Contains(t, mistakesIn(t, entries(1, names), server), "c0.templates must have at most 100 entries")

	require.Equal(t, "f: must be at most 1 MiB", mistakesIn(t, "{}"+strings.Repeat(" ", 1<<20), server))
}

func FuzzParse(f *testing.F) {
	starterFile, err := fs.ReadFile(starter.FS, "categories.json")
	require.NoError(f, err)

	f.Add(starterFile)
	f.Add([]byte(everyMember))
	f.Add([]byte(`{"a": {"": 1, "via": [{"a.b[0]": "\ud800"}], "via": 1e400}, "a": [], "\n": {}}`))

	place := regexp.MustCompile(`^f(:\d+:\d+)?: \S`)
	f.Fuzz(func(t *testing.T, data []byte) {
		file, err := categoryjson.Parse("f", data, server)
		if err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				require.Regexp(t, place, line)
			}
			return
		}

		for name, declaration := range file.Declarations {
			require.NotEmpty(t, name)
			require.NotNil(t, declaration.Policy)
		}
	})
}
