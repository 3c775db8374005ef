package forward

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func complete() notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: "order-1",
		Recipient:      "Ann Lee <ann@example.test>",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{ "text": "<b>é\u00e9", "n": 1.0 }`),
		Priority:       notifyq.PriorityHigh,
		SendAt:         time.Date(2030, 1, 31, 9, 30, 0, 1, time.UTC),
		ExpiresAt:      time.Date(2030, 2, 1, 0, 0, 0, 0, time.UTC),
		Tenant:         "acme",
		User:           "ann",
		MaxAttempts:    3,
		OnAmbiguous:    notifyq.AmbiguousPark,
		Group:          "orders",
		Category:       "receipts",
		TimeZone:       "Europe/Berlin",
		Fallback:       &notifyq.Fallback{After: time.Minute, Channel: notifyq.ChannelSMS, Recipient: "+14155550123", Payload: []byte(`null`)},
	}
}

func TestNotificationArrivesUnchanged(t *testing.T) {
	t.Parallel()
	item := complete()
	item.Fallback = nil
	item.Digest = &notifyq.Digest{Key: "post", Window: time.Hour}

	deep := complete()
	deep.Fallback.Payload = []byte(strings.Repeat("[", notifyq.MaxPayloadDepth) + strings.Repeat("]", notifyq.MaxPayloadDepth))

	withoutDefaults := notifyq.Notification{IdempotencyKey: "k", Recipient: "r", Channel: "PUSH", Payload: []byte(`1`)}

	for _, n := range []notifyq.Notification{complete(), item, deep, withoutDefaults} {
		event, err := Event("north", n)
		require.NoError(t, err)

		decoded, err := decode(event.Body)
		require.NoError(t, err)
		require.Equal(t, n, decoded.Notification)
		require.NoError(t, json.Unmarshal(strictjson.Member(event.Body, "notification"), new(api.Notification)))
	}
}

func TestMembersAreThoseOfTheHTTPAPI(t *testing.T) {
	t.Parallel()
	for body, members := range map[reflect.Type]object{
		reflect.TypeFor[api.Notification](): notificationMembers(&notifyq.Notification{}),
		reflect.TypeFor[api.Fallback]():     fallbackMembers(&notifyq.Fallback{}),
		reflect.TypeFor[api.Digest]():       digestMembers(&notifyq.Digest{}),
	} {
		require.Len(t, members, body.NumField())
		for i, m := range members {
			name, _, _ := strings.Cut(body.Field(i).Tag.Get("json"), ",")
			require.Equal(t, name, m.name)
		}
	}
}

func requireInvalid(t *testing.T, err error, field, rule string) {
	t.Helper()
	var cause *notifyq.InvalidError
	require.ErrorAs(t, err, &cause, field)
	require.Equal(t, field, cause.Field)
	require.Contains(t, cause.Rule, rule)
}

func TestEventRefusesWhatCannotBeForwarded(t *testing.T) {
	t.Parallel()
	reference := []byte(`{"html":{"$contentRef":"abc"}}`)
	for _, c := range []struct {
		field string
		rule  string
		edit  func(n *notifyq.Notification)
	}{
		{"Sensitive", "directly", func(n *notifyq.Notification) { n.Sensitive = true }},
		{"Replace", "directly", func(n *notifyq.Notification) { n.Replace = true }},
		{"Delay", "use SendAt", func(n *notifyq.Notification) { n.Delay = time.Hour }},
		{"Payload", "into the payload", func(n *notifyq.Notification) { n.Payload = reference }},
		{"Payload", "1 MiB", func(n *notifyq.Notification) { n.Payload = strictjson.Quote(strings.Repeat("x", 1<<20)) }},
		{"Payload", "single JSON value", func(n *notifyq.Notification) { n.Payload = []byte(`1,"group":"x"`) }},
		{"IdempotencyKey", "UTF-8", func(n *notifyq.Notification) { n.IdempotencyKey = "\xff" }},
		{"ExpiresAt", "after the due time", func(n *notifyq.Notification) { n.ExpiresAt = n.SendAt }},
		{"Fallback.Payload", "into the payload", func(n *notifyq.Notification) { n.Fallback.Payload = reference }},
		{"Fallback.ExpiresAt", "use Fallback.After", func(n *notifyq.Notification) { n.Fallback.ExpiresAt = n.ExpiresAt }},
		{"Fallback.After", "whole number", func(n *notifyq.Notification) { n.Fallback.After = time.Millisecond }},
		{"Fallback.Recipient", "must", func(n *notifyq.Notification) { n.Fallback.Recipient = "" }},
	} {
		n := complete()
		c.edit(&n)
		_, err := Event("north", n)
		requireInvalid(t, err, c.field, c.rule)
	}

	for _, name := range []string{"", "North", "a.b", "a,b", "a*", "a\n", strings.Repeat("a", 65)} {
		_, err := Event(name, complete())
		requireInvalid(t, err, "database", "lower-case")
	}
}

func TestMalformedRequestNamesItsFault(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ body, field, rule string }{
		{"", "body", "empty"},
		{" []", "body", "object"},
		{"{}", "body.writtenAt", "required"},
		{with(`"group":"a","group":"b"`), "body", "duplicate"},
		{with(`"SendAt":"2030-01-31T09:30:00Z"`), "body.notification", `"SendAt"`},
		{with(`"canary@example.test":1`), "body.notification", "unknown members"},
		{with(`"sendAt":"canary"`), "body.notification.sendAt", "RFC 3339"},
		{with(`"sendAt":""`), "body.notification.sendAt", "RFC 3339"},
		{with(`"priority":"canary"`), "body.notification.priority", "HIGH"},
		{with(`"priority":3`), "body.notification.priority", "HIGH"},
		{with(`"sendAt":"2030-01-31T09:30:00"`), "body.notification.sendAt", "offset"},
		{with(`"sendAt":1896082200`), "body.notification.sendAt", "RFC 3339"},
		{with(`"sendAt":"0001-01-01T00:00:00Z"`), "body.notification.sendAt", "RFC 3339"},
		{with(`"maxAttempts":2.5`), "body.notification.maxAttempts", "whole number"},
		{with(`"maxAttempts":"3"`), "body.notification.maxAttempts", "whole number"},
		{with(`"channel":1`), "body.notification.channel", "string"},
		{with(`"delaySeconds":86400`), "Delay", "use SendAt"},
		{with(`"delaySeconds":36028797018963968`), "body.notification.delaySeconds", "below"},
		{with(`"sensitive":true`), "Sensitive", "directly"},
	} {
		_, err := decode([]byte(c.body))
		requireInvalid(t, err, c.field, c.rule)
		require.NotContains(t, err.Error(), "canary")
	}
}

// spellings are pairs of members that mean the same.
var spellings = [][2]string{
	{`"priority":"HIGH"`, `"priority":" high "`},
	{`"onAmbiguous":"park"`, `"onAmbiguous":"PARK "`},
	{`"channel":"SMS"`, `"channel":" SMS\n"`},
	{`"maxAttempts":3`, `"maxAttempts":3.0`},
	{`"digest":{"windowSeconds":600}`, `"digest":{"windowSeconds":6e2}`},
	{`"fallback":{"afterSeconds":60,"channel":"SMS"}`, `"fallback":{"afterSeconds":60.0,"channel":"SMS "}`},
	{`"sendAt":"2030-01-31T08:30:00Z"`, `"sendAt":"2030-01-31T09:30:00+0100"`},
	{`"sendAt":"2030-01-31T08:30:00Z"`, `"sendAt":"2030-01-31T09:30:00\u002B01:00"`},
	{`"expiresAt":"2030-01-31T08:30:00.5Z"`, `"expiresAt":" 2030-01-31 09:30:00,5 +01"`},
	{`"expiresAt":"2030-01-31T08:30:00Z"`, `"expiresAt":"2030-01-31t08:30 UTC"`},

	// The HTTP API refuses these, but release 0.8.0 accepted them.
	{`"sendAt":"2030-01-31T08:30:00.123456789Z"`, `"sendAt":"2030-01-31T08:30:00.123456789012Z"`},
	{`"sendAt":"2030-01-31T08:30:00Z"`, `"sendAt":"2030-01-31T8:30:00Z"`},
	{`"sendAt":"2030-01-31T08:30:00Z"`, `"sendAt":"2030-01-31T08:30:00Z","delaySeconds":0`},
	{``, `"maxAttempts":0,"onAmbiguous":"","priority":null`},
}

func with(members string) string {
	return `{"writtenAt":"2030-01-31T09:30:00Z","notification":{` + members + `}}`
}

func TestMembersAreSpelledAsInHTTP(t *testing.T) {
	t.Parallel()
	bodies := [][2]string{
		{with(""), "\ufeff" + with("") + "\r\n"},
		{with(""), `{"writtenAt":"2030-01-31 10:30:00+0100"}`},
	}
	for _, pair := range spellings {
		bodies = append(bodies, [2]string{with(pair[0]), with(pair[1])})
	}

	for _, pair := range bodies {
		want, err := decode([]byte(pair[0]))
		require.NoError(t, err)
		got, err := decode([]byte(pair[1]))
		require.NoError(t, err, pair[1])
		require.Equal(t, string(encode(want)), string(encode(got)))
	}
}

func TestRequestsOfOneClockTickKeepTheirOrder(t *testing.T) {
	t.Parallel()
	var clock increasingClock
	tick := time.Date(2030, 1, 31, 9, 30, 0, 0, time.UTC)

	require.Equal(t, tick, clock.next(tick))
	require.Equal(t, tick.Add(time.Microsecond), clock.next(tick.Add(time.Nanosecond)))
	require.Equal(t, tick.Add(2*time.Microsecond), clock.next(tick.Add(-time.Millisecond)))
	require.Equal(t, tick.Add(time.Second), clock.next(tick.Add(time.Second)))
	require.Equal(t, tick.Add(-time.Hour), clock.next(tick.Add(-time.Hour)), "a corrected clock applies at once")
}

func FuzzDecode(f *testing.F) {
	f.Add(encode(request{Notification: complete(), writtenAt: time.Unix(1, 0)}))
	for _, pair := range spellings {
		f.Add([]byte(with(`"idempotencyKey":"k","recipient":"r","channel":"push ","payload":1,` + pair[1])))
		f.Add([]byte("\ufeff" + with(pair[1])))
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		first, err := decode(body)
		if err != nil {
			require.ErrorIs(t, err, notifyq.ErrInvalid)
			return
		}

		require.Equal(t, strings.TrimSpace(string(first.Channel)), string(first.Channel))
		require.False(t, first.writtenAt.IsZero())

		event, err := Event("north", first.Notification)
		if err != nil {
			return
		}

		second, err := decode(event.Body)
		require.NoError(t, err)
		first.SendAt = first.SendAt.UTC()
		first.ExpiresAt = first.ExpiresAt.UTC()
		require.Equal(t, first.Notification, second.Notification)
	})
}
