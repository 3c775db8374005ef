package httpapi_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// checkAddress applies the rule of schedule_json, which treats a recipient without an @ as a user ID.
func checkAddress(recipient string) (string, error) {
	if !strings.Contains(recipient, "@") {
		return recipient, nil
	}
	return address.Email(recipient)
}

// serveWithAddressCheck returns a server that checks email addresses.
func serveWithAddressCheck(t *testing.T) *server {
	t.Helper()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, notifyq.ClientConfig{
		Schema: db.Schema, Recipients: map[notifyq.Channel]func(string) (string, error){"EMAIL": checkAddress},
	})
	require.NoError(t, err)
	return serveOn(t, db, func(c *standalone.Config) { c.Client = client })
}

// viaSQL returns new, replayed, key_reused, or the invalid field with its rule.
func (s *server) viaSQL(t *testing.T, request string) (outcome string) {
	t.Helper()
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `
		select case when replayed then 'replayed' when id is not null then 'new' when error = 'invalid' then detail else error end
		  from `+s.db.Schema+`.schedule_json($1::text::jsonb)`, request).Scan(&outcome), "%.300s", request)
	return outcome
}

// viaHTTP returns the same outcomes as viaSQL.
func (s *server) viaHTTP(t *testing.T, request string) string {
	t.Helper()
	a := s.post(t, "/notifications", request)
	if outcome, ok := map[int]string{201: "new", 200: "replayed", 409: "key_reused"}[a.status]; ok {
		return outcome
	}
	require.Equal(t, http.StatusBadRequest, a.status, a.body)
	var p httpserver.Problem
	require.NoError(t, json.Unmarshal([]byte(a.body), &p))
	return strings.Replace(p.Errors[0].Field, "body", "request", 1) + ": " + p.Errors[0].Rule
}

// compare schedules a request both ways, and checks that the outcomes and stored jobs are equal.
func (s *server) compare(t *testing.T, key string, changes ...string) {
	t.Helper()
	request := func(prefix string) string {
		return body(append([]string{"idempotencyKey", strconv.Quote(prefix + key)}, changes...)...)
	}
	label := fmt.Sprintf("%+.200q", changes)
	want := s.viaHTTP(t, request("http"))
	if !assert.Equal(t, want, s.viaSQL(t, request("sql")), label) || want != "new" {
		return
	}
	var rows []string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `
		select array_agg((
		    select string_agg(concat_ws(' ',
		               to_jsonb(n) - '{id,idempotency_key,created_at,scheduled_at,payload,fallback_id,fallback_for}'::text[],
		               to_jsonb(q) - '{id,updated_at,next_attempt_at}'::text[],
		               case when $2 then n.scheduled_at::text else (n.scheduled_at - n.created_at)::text end,
		               nullif(q.next_attempt_at, p.expires_at) - greatest(n.scheduled_at, n.created_at),
		               case when n.on_ambiguous & 4 = 0 or n.sensitive then n.payload::jsonb::text else 'packed' end), chr(10) order by n.id)
		      from `+s.db.Schema+`.notifications n join `+s.db.Schema+`.notification_queue q using (id)
		     where n.id in (p.id, p.fallback_id)) order by p.id)
		  from `+s.db.Schema+`.notifications p where idempotency_key in ('http' || $1, 'sql' || $1)`,
		key, strings.Contains(request(""), `"sendAt":"`)).Scan(&rows))
	assert.Equal(t, rows[0], rows[1], label)
	assert.Equal(t, "replayed", s.viaSQL(t, request("http")), label)
}

func jsonStrings(texts ...string) (values []string) {
	for _, text := range texts {
		value, _ := json.Marshal(text)
		values = append(values, string(value))
	}
	return values
}

// memberCases returns valid and invalid values for each request member.
func memberCases() map[string][]string {
	day := time.Now().AddDate(0, 0, 7).Format(time.DateOnly)
	times := append(jsonStrings(
		day+"T09:30:00Z", day+"t09:30z", day+" 09:30:00,5 +0530", day+" 09:30:00-00:30", day+" 09:30:59.999999001 UTC\n", day+"T09:30:00-23",
		day+"T09:30:00", day, day+"T24:00:00Z", day+"T09:30:60Z", "2020-02-30T00:00:00Z", "2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z",
		"9999-12-31T23:59:59-01:00", "now", "infinity", "",
	), "1767225600")
	numbers := []string{"0", "1", "-1", "60.0", "6e1", "1.5", "1.05", "1000", "1001", "31536000", "31536001", "1e30", "-1e30", `"5"`}
	return map[string][]string{
		"idempotencyKey": append(jsonStrings("", " \u200b", "a\n", strings.Repeat("é", 128)), "17"),
		"channel":        jsonStrings("email", " Sms\n", "push\u00a0"),
		"priority":       jsonStrings("HIGH", "low ", "Normal", "urgent", "", "3"),
		"onAmbiguous":    jsonStrings("retry", " PARK", "drop"),
		"sendAt":         times,
		"expiresAt":      times,
		"delaySeconds":   numbers,
		"maxAttempts":    numbers,
		"payload": {
			`{"b":[1.50,null],"aa":"\u00e9\ud83d\ude00<\n"}`, `"text"`, "12345678901234567890123",
			strings.Repeat("[", 65) + strings.Repeat("]", 65), `{"html":"` + strings.Repeat("x", 100_000) + `"}`,
		},
		"recipient": jsonStrings(
			"ann@example.test ", "\ufeffann\u200b @ example.test\r\n", "jürgen@bücher.example", "Billing <billing@example.test>",
			"Lee, Ann\u00a0<ann@example.test >", `"a@b \"c\"" <ann@example.test>`, "👩\u200d💻 \uf8ff <ann@example.test>",
			"ann@\u0646\u200c\u0627.example", "mailto:ann@example.test;", "billing@example,com", "a@example.test, b@example.test",
			"A <a@example.test>, B <b@example.test>", "ann lee@example.test", "ann@", "a..b@example.test", "a@-b.test", "customer 17",
			"a\nb", " ", strings.Repeat("a", 321), strings.Repeat("a", 65)+"@example.test", "a@"+strings.Repeat("b", 64),
		),
		"group":     jsonStrings("", " ", "booking/17 ", `"a\b"`, "é\u00a0👩\u200d💻", "a\n", "a\u202e", strings.Repeat("a", 255), strings.Repeat("é", 128)),
		"replace":   {"false", `"true"`, "1"},
		"sensitive": {"false", `"true"`, "1"},
		"category":  jsonStrings("", "News.v2_a-b", " news", "news\n", "2fa", "é", strings.Repeat("a", 64), strings.Repeat("a", 65)),
		"timeZone": jsonStrings(
			"", "UTC", "Europe/Berlin", "America/Argentina/Buenos_Aires", "America/Port-au-Prince", "Etc/GMT+5", "Etc/GMT-14", "Etc/GMT+13",
			"europe/berlin", "Europe/Berlin ", "Europe", "Mars/Olympus", "Local", "localtime", "PST", "UTC+3", "+02:00", "Z", "Interval", "../UTC",
		),
		"fallback": {
			fallback(), fallback("after", "1"), fallback("fallback", fallback()), fallback("expiresAt", times[0]), `"SMS"`,
			fallback("payload", `"`+strings.Repeat("x", 65_535)+`"`), fallback("payload", `{"$contentRef":"`+strings.Repeat("0", 64)+`"}`),
		},
		"digest": {`{"windowSeconds":60}`, `{"window":60}`, "60"},
	}
}

func TestScheduleJSONMatchesHTTP(t *testing.T) {
	t.Parallel()
	s := serveWithAddressCheck(t)
	cases := memberCases()
	times := cases["sendAt"]
	for member := range s.document(t).Components.Schemas["Notification"].Properties {
		require.Contains(t, cases, member, "add the new member to schedule_json and to this test")
		for i, value := range append([]string{"", "null", "true", "[]", "{}"}, cases[member]...) {
			s.compare(t, member+strconv.Itoa(i), member, value)
		}
	}
	url := func(size int) string { return `"https://push.example/` + strings.Repeat("x", size-21) + `"` }
	for i, changes := range [][]string{
		{"sendAt", times[0], "delaySeconds", "0"},
		{"sendAt", times[0], "expiresAt", times[0]},
		{"send_at", "null"},
		{"delay", "1"},
		{"subject", "1"},
		{"ann@example.test", "1"},
		{"recipient", url(450)},
		{"channel", `"PUSH"`, "recipient", url(2048)},
		{"channel", `"PUSH"`, "recipient", url(2049)},
		{"channel", `"PUSH"`, "payload", `{"a":"` + strings.Repeat("x", 65_528) + `"}`},
		{"channel", `"PUSH"`, "payload", `{"a":"` + strings.Repeat("x", 65_529) + `"}`},
	} {
		s.compare(t, strconv.Itoa(i), changes...)
	}
	for _, request := range []string{"null", "[]", "1", "{}", body("idempotencyKey", `"sqlpayload2"`)} {
		assert.Equal(t, s.viaHTTP(t, request), s.viaSQL(t, request), request)
	}
}

func TestScheduleJSONMatchesHTTPForRandomRecipients(t *testing.T) {
	t.Parallel()
	s := serveWithAddressCheck(t)
	random := rand.New(rand.NewPCG(1, 2))
	noise := []rune(" \u00a0\u200b\u200c\u200e\u2011\ufeff\u0600\n<>\"\\(),;.-+/@0é_[:")
	seeds := [][2]string{
		{"EMAIL", "an@é.ab"}, {"EMAIL", "A <a@b.c>"}, {"EMAIL", `"a@b" <a@b>`}, {"SMS", "+49 (0)30 1234567890"}, {"SMS", "020"}, {"PUSH", "a <b@c>"},
	}
	for i := range 300 {
		channel, text := seeds[i%len(seeds)][0], []rune(seeds[i%len(seeds)][1])
		for range 1 + random.IntN(3) {
			at := random.IntN(len(text) + 1)
			text = []rune(string(text[:at]) + string(noise[random.IntN(len(noise))]) + string(text[at:]))
		}
		s.compare(t, strconv.Itoa(i), "channel", strconv.Quote(channel), "recipient", jsonStrings(string(text))[0])
	}
}

func TestScheduleJSONTakesSQLValues(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	var id string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `select id from `+s.db.Schema+`.schedule_json(jsonb_build_object(
		'idempotencyKey', 'k', 'recipient', 'Ann@bücher.example'::char(30), 'channel', 'email', 'payload', '{"text": "x"}'::jsonb,
		'priority', 3::bigint, 'sendAt', now(), 'expiresAt', null::timestamptz, 'tenant', 'acme', 'recipientKey', 'ann'))`).Scan(&id))
	var stored string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `select concat_ws('|', recipient, channel, payload, priority, tenant, recipient_key)
		from `+s.db.Schema+`.notifications where id = $1`, id).Scan(&stored))
	require.Equal(t, `Ann@bücher.example|EMAIL|{"text":"x"}|3|acme|ann`, stored)
}

func TestScheduleJSONMatchesTheChannelsOfWorkers(t *testing.T) {
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { c.Channels = nil })
	_, err := s.db.Pool.Exec(t.Context(), `insert into `+s.db.Schema+`.workers
		(id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
		values (gen_random_uuid(), 1, true, false, 'w', '', '{WhatsApp,sms}', '{}', '{}', '{}')`)
	require.NoError(t, err)
	request := func(channel string) string {
		return body("idempotencyKey", `"`+channel+`"`, "channel", `"`+channel+`"`)
	}
	for given, want := range map[string]string{"whatsapp": "WhatsApp", "sms": "sms", "SMS": "SMS", "fax": "fax"} {
		require.Equal(t, "new", s.viaSQL(t, request(given)))
		require.Equal(t, want, s.list(t, "idempotencyKey", given).Items[0].Channel)
	}
	_, err = s.db.Pool.Exec(t.Context(), "delete from "+s.db.Schema+".workers")
	require.NoError(t, err)
	require.Equal(t, "replayed", s.viaSQL(t, request("whatsapp")))
	require.Equal(t, "replayed", s.viaSQL(t, request("sms")))
}

// s.client has no validators, so it stores these recipients as earlier releases did.
func TestStoredRequestsReplayDespiteNewRecipientRules(t *testing.T) {
	t.Parallel()
	s := serveWithAddressCheck(t)
	for _, recipient := range []string{"billing@example,com", "a@example.test, b@example.test", "ann@example.test;"} {
		_, err := s.client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: recipient, Recipient: recipient, Channel: "EMAIL", Payload: []byte(`{"t":1}`), MaxAttempts: 4,
		})
		require.NoError(t, err)
		request := body("idempotencyKey", strconv.Quote(recipient), "recipient", strconv.Quote(recipient))
		require.Equal(t, "replayed", s.viaHTTP(t, request))
		require.Equal(t, "replayed", s.viaSQL(t, request))
	}
}
