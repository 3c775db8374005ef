package httpapi_test

import (
	"encoding/hex"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/level"
)

// The first request and its stored form come from the database fixture of 0.1.0. A caller that repeats it may now
// encode it differently.
func TestAlternativeSpellingsAreTheSameRequest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	const released = "d57b31eb501b7921122af32135dd2bb38991c164711adcdbd4b91f79d455ab57"
	request := func(changes ...string) string {
		return body(append([]string{
			"recipient", `"cleo@example.test"`, "channel", `"PUSH"`, "payload", `{"text": "Grüße, O'Neill \\ \"你好\"", "n": 1.0}`,
			"maxAttempts", "4", "sendAt", `"2024-10-09T06:20:55.14759Z"`,
		}, changes...)...)
	}
	job := s.schedule(t, request())
	var kept []byte
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), "select request_fingerprint from "+s.db.Schema+".notifications").Scan(&kept))
	require.Equal(t, released, hex.EncodeToString(kept))

	for _, text := range []string{
		"\ufeff" + request(), request("channel", `"push"`), request("channel", `"Push "`),
		request("priority", `"normal"`), request("priority", `"Normal"`), request("onAmbiguous", `"RETRY"`),
		request("maxAttempts", "4.0"), request("maxAttempts", "4e0"), request("maxAttempts", "0.4E+1"),
		request("sendAt", `"2024-10-09 06:20:55.14759Z"`), request("sendAt", `"2024-10-09t06:20:55.14759z"`),
		request("sendAt", `"2024-10-09T08:20:55.147590+0200"`), request("sendAt", `"2024-10-09 08:20:55,14759 +02"`),
		request("sendAt", `"2024-10-09 06:20:55.14759 UTC\n"`),
	} {
		a := s.post(t, "/notifications", text)
		require.Equal(t, http.StatusOK, a.status, text+a.body)
		require.Equal(t, "true", a.header.Get("Idempotent-Replayed"))
		require.Equal(t, job, a.object(t), "in its own form")
		batch := s.post(t, "/notifications/batch", "\ufeff"+`{"notifications":[`+strings.TrimPrefix(text, "\ufeff")+`]}`)
		require.Equal(t, []any{map[string]any{"id": job["id"], "replayed": true}}, batch.object(t)["results"], text)
	}

	other := s.schedule(t, body("idempotencyKey", `"2"`, "channel", `"sms"`, "priority", `"high"`, "delaySeconds", "6e1"))
	require.Equal(t, "SMS", other["channel"])
	require.Equal(t, "HIGH", other["priority"])
	require.Equal(t, time.Minute, at(t, other, "scheduledAt").Sub(at(t, other, "createdAt")))
	a := s.post(t, "/notifications", body("idempotencyKey", `"2"`, "channel", `"SMS"`, "priority", `"HIGH"`, "delaySeconds", "60"))
	require.Equal(t, other, a.object(t), "and the other way round")
	require.Equal(t, 2, s.stored(t))
}

// If two channels differ only in case, each must be named exactly.
func TestChannelsThatDifferInCaseAreDistinct(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { c.Channels = []notifyq.Channel{"EMAIL", "email", "WhatsApp", "SMS"} })
	for name, want := range map[string]string{
		"EMAIL": "EMAIL", "email": "email", "WhatsApp": "WhatsApp", "whatsapp": "WhatsApp", "sms": "SMS", "Email": "", "ſMS": "",
	} {
		text := body("idempotencyKey", strconv.Quote(name), "channel", strconv.Quote(name))
		if want == "" {
			s.post(t, "/notifications", text).requireFault(t, "channel")
			continue
		}
		require.Equal(t, want, s.schedule(t, text)["channel"])
		require.Equal(t, want, s.post(t, "/channels/"+name+"/pause", "").object(t)["channel"])
		for _, job := range s.list(t, "channel", name).Items {
			require.Equal(t, want, job.Channel)
		}
	}
}

func TestOtherSpellingsInQueriesAndOperations(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.fill(t, 4)
	require.Len(t, s.list(t, "channel", "email", "status", "pending", "limit", "50.0").Items, 2)
	first := s.page(t, "/notifications?channel=email&status=Pending&limit=1e0")
	require.Len(t, first.Items, 1)
	require.Len(t, s.page(t, first.link).Items, 1)
	require.Len(t, s.list(t, "channel", "EMAIL", "status", "PENDING", "cursor", *first.NextCursor).Items, 1, "the same list")
	for _, text := range []string{`{"status":"failed","limit":5.0}`, `{"status":"Dead_Lettered","since":"2026-01-02 03:04:05+01"}`} {
		require.Equal(t, http.StatusOK, s.post(t, "/notifications/retry", "\ufeff"+text).status, text)
	}
}

func TestErrorsSuggestCorrections(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, c := range []struct{ body, rule string }{
		{body("delaySeconds", `"60"`), "must be a whole number, without quotes"},
		{body("delaySeconds", "60.5"), "must be a whole number"},
		{body("send_at", "1"), `must not contain the unknown field "send_at"; did you mean sendAt?`},
		{body("sendat", "null"), `must not contain the unknown field "sendat"; did you mean sendAt?`},
		{body("Priority", "1"), `must not contain the unknown field "Priority"; did you mean priority?`},
		{body("to", "1"), `must not contain the unknown field "to"`},
		{body("delay", "1"), `must not contain the unknown field "delay"`},
		{body("subject", "1"), `must not contain the unknown field "subject"`},
		{body("state", "1"), `must not contain the unknown field "state"`},
		{body("ann@example.test", "1"), "must not contain unknown fields"},
		{body(strings.Repeat("x", 33), "1"), "must not contain unknown fields"},
		{body("sendAt", `"tomorrow"`), httpapi.TimeRule},
		{body("sendAt", `"01/02/2026"`), httpapi.TimeRule},
		{body("sendAt", `"2026-01-02T03:04:05"`), httpapi.TimeRule},
	} {
		p := s.post(t, "/notifications", c.body).requireProblem(t, http.StatusBadRequest, "invalid_request")
		require.Len(t, p.Errors, 1)
		require.Equal(t, c.rule, p.Errors[0].Rule, c.body)
	}
	p := s.post(t, "/notifications", "\ufeff{\r\n \"recipient\": \"Jörg\",}").requireProblem(t, http.StatusBadRequest, "invalid_json")
	require.Equal(t, "The request body is not valid JSON: see line 2, column 22.", p.Detail)
	require.Contains(t, s.get(t, "/notifications?idempotency_key=x").body, "did you mean idempotencyKey?")
	require.Contains(t, s.post(t, "/notifications/retry", `{"per_second":1}`).body, "did you mean perSecond?")
	require.Zero(t, s.stored(t))
}

func TestSystemNullIsTheSameAsAbsent(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	job := s.schedule(t, body("sendAt", "null", "delaySeconds", "null", "expiresAt", "null", "priority", "null", "maxAttempts", "null", "onAmbiguous", "null"))
	require.Equal(t, job, s.post(t, "/notifications", body()).object(t))
	s.schedule(t, body("idempotencyKey", `"delayed"`, "sendAt", "null", "delaySeconds", "60"))

	// Every route accepts null for every optional member that it documents.
	d := s.document(t)
	for path, operations := range d.Paths {
		for method, op := range operations {
			for _, content := range op.RequestBody.Content {
				ref, _ := content.Schema["$ref"].(string)
				model := d.Components.Schemas[strings.TrimPrefix(ref, "#/components/schemas/")]
				for _, name := range model.Required {
					delete(model.Properties, name)
				}
				target := strings.NewReplacer("{id}", "01890000-0000-7000-8000-000000000001", "{channel}", "SMS", "{name}", "x").Replace(path)
				absent := s.do(t, strings.ToUpper(method), target, "{}")
				for name := range model.Properties {
					null := s.do(t, strings.ToUpper(method), target, `{"`+name+`":null}`)
					require.Equal(t, absent.object(t)["errors"], null.object(t)["errors"], "%s %s", path, name)
				}
			}
		}
	}
}

func TestBatchItemThatIsNotStrictJSONFailsAlone(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for i, c := range []struct{ item, field, rule string }{
		{body("payload", `{"text":"Thanks \ud83d"}`), "payload", "must not contain lone surrogates"},
		{body("payload", `"\u0000"`), "payload", "must not contain U+0000"},
		{body("payload", "1e400"), "payload", "must not contain numbers outside a double's range"},
		{body("recipient", "\"j\xf6rg@example.test\""), "recipient", "must be valid UTF-8"},
		{`{"channel":"SMS",` + body()[1:], "notification", "must not contain duplicate member names"},
		{`"\ud83d"`, "notification", "must not contain lone surrogates"},
	} {
		valid := func(key string) string { return body("idempotencyKey", strconv.Quote(key+strconv.Itoa(i))) }
		a := s.post(t, "/notifications/batch", `{"notifications":[`+valid("a")+","+c.item+","+valid("b")+"]}")
		require.Equal(t, http.StatusOK, a.status, a.body)
		require.Contains(t, a.body, `false},{"error":{"code":"invalid_json","errors":[{"field":"`+c.field+`","rule":"`+c.rule+`"}]}},{"id"`)
		require.Equal(t, 2*(i+1), s.stored(t))
	}
	s.post(t, "/notifications/batch", `{"notifications":[],"notifications":[]}`).requireProblem(t, http.StatusBadRequest, "invalid_json")
}

func TestAmbiguousTimesAreRejected(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, value := range []string{
		`"2016-12-31T23:59:60Z"`, `"2026-06-15T12:00:60Z"`, `"9999-12-31T23:59:60Z"`, `"2026-12-31T24:00:00Z"`,
		`"2026-01-01T1:00:00Z"`, `"2026-01-01T00Z"`, `"20260101T000000Z"`, `"2026-01-01T00:00:00 CET"`, `"01/02/2026"`, `"tomorrow"`, `"2026-01-01T00:00:00+24:00"`, `"2026-01-01T00:00:00+99:80"`,
		`"2026-01-01T00:00:00+01:60"`, `"2026-01-01T00:00:00+1"`, `"2026-01-01T00:00:00+01:0"`, `"2026-01-01  00:00:00Z"`,
		`"2026-01-01T00:00:00"`, `"2026-02-29T00:00:00Z"`, `"0000-01-01T00:00:00Z"`, `"0001-01-01T00:00:00Z"`,
		`"0001-01-01T00:00:00+01:00"`, `"2026-01-01T00:00:00.1234567890Z"`, `"2026-01-01T00:00:00.Z"`, `"2026-01-01"`,
		`"+2026-01-01T00:00:00Z"`, `"now"`, `""`, "1767225600", "[]", "true",
	} {
		s.post(t, "/notifications", body("sendAt", value)).requireFault(t, "sendAt")
		s.post(t, "/notifications", body("expiresAt", value)).requireFault(t, "expiresAt")
		s.post(t, "/notifications/retry", `{"since":`+value+`}`).requireFault(t, "since")
	}
	require.Zero(t, s.stored(t))
}

func TestTimesRoundTripAndNeverRoundDown(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	day := time.Now().UTC().AddDate(0, 0, 30).Format(time.DateOnly)
	for i, c := range []struct{ sent, want string }{
		{"T12:00:00Z", "T12:00:00.000000Z"},
		{"T12:00:00-00:00", "T12:00:00.000000Z"},
		{" 12:00Z", "T12:00:00.000000Z"},
		{"t12:00:00z", "T12:00:00.000000Z"},
		{" 12:00:00 UTC", "T12:00:00.000000Z"},
		{"T12:00:00+0230", "T09:30:00.000000Z"},
		{"T12:00:00-03", "T15:00:00.000000Z"},
		{" 12:00:00,5 +0100", "T11:00:00.500000Z"},
		{"T12:00:00.5+02:30", "T09:30:00.500000Z"},
		{"T12:00:00.123456Z", "T12:00:00.123456Z"},
		{"T12:00:00.123456789Z", "T12:00:00.123457Z"},
		{"T12:00:00.9999999Z", "T12:00:01.000000Z"},
	} {
		text := body("idempotencyKey", strconv.Quote(strconv.Itoa(i)), "sendAt", strconv.Quote(day+c.sent))
		job := s.schedule(t, text)
		require.Equal(t, day+c.want, job["scheduledAt"])
		again := s.post(t, "/notifications", text)
		require.Equal(t, http.StatusOK, again.status)
		require.Equal(t, job, again.object(t))
		require.Equal(t, job, s.get(t, again.header.Get("Location")).object(t))
	}
}

func TestPastTimeIsDueImmediately(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for i, past := range []time.Duration{50 * time.Millisecond, time.Second, time.Hour, 10 * 365 * 24 * time.Hour} {
		job := s.schedule(t, body("idempotencyKey", strconv.Quote(strconv.Itoa(i)),
			"sendAt", strconv.Quote(time.Now().Add(-past).Format(time.RFC3339Nano))))
		require.Equal(t, job["createdAt"], job["nextAttemptAt"])
	}
}

func TestDelays(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, value := range []string{
		"-1", "-1e18", `"5"`, "1.5", "1e-3", "60.5", "true", "[5]", "31536001", "2147483647", "2147483648",
		"9223372036", "9223372037", "9223372036854775807", "9223372036854775808", "18446744073709551617", "-9223372036854775809", "1e30",
	} {
		s.post(t, "/notifications", body("delaySeconds", value)).requireFault(t, "delaySeconds")
	}
	soon := strconv.Quote(time.Now().Add(time.Hour).Format(time.RFC3339))
	s.post(t, "/notifications", body("delaySeconds", "0", "sendAt", soon)).requireFault(t, "delaySeconds")
	s.post(t, "/notifications", body("delaySeconds", "5", "sendAt", soon)).requireFault(t, "delaySeconds")
	require.Zero(t, s.stored(t))

	for value, seconds := range map[string]int{"0": 0, "-0": 0, "0.0": 0, "60": 60, "61.0": 61, "1e3": 1000, "31536000": 31_536_000} {
		job := s.schedule(t, body("idempotencyKey", strconv.Quote(value), "delaySeconds", value))
		require.Equal(t, time.Duration(seconds)*time.Second, at(t, job, "scheduledAt").Sub(at(t, job, "createdAt")))
	}
}

func TestHorizonAndExpiry(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	in := func(d time.Duration) string { return strconv.Quote(time.Now().Add(d).Format(time.RFC3339)) }
	s.post(t, "/notifications", body("sendAt", in(366*24*time.Hour))).requireFault(t, "sendAt")
	s.post(t, "/notifications", body("sendAt", `"9999-12-31T23:59:59.9999999Z"`)).requireFault(t, "sendAt")
	s.post(t, "/notifications", body("expiresAt", in(-time.Hour))).requireFault(t, "expiresAt")
	s.post(t, "/notifications", body("expiresAt", in(time.Hour), "sendAt", in(2*time.Hour))).requireFault(t, "expiresAt")
	s.post(t, "/notifications", body("expiresAt", in(time.Hour), "delaySeconds", "7200")).requireFault(t, "expiresAt")
	require.Zero(t, s.stored(t))
	job := s.schedule(t, body("expiresAt", in(time.Hour)))
	require.True(t, at(t, job, "expiresAt").After(at(t, job, "scheduledAt")))
}

// at parses a job's time field.
func at(t *testing.T, job map[string]any, name string) time.Time {
	t.Helper()
	require.Regexp(t, `^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z$`, job[name])
	parsed, err := time.Parse(time.RFC3339Nano, job[name].(string))
	require.NoError(t, err)
	return parsed
}

func TestPastedRecipientsAreCleaned(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for pasted, want := range map[string]struct{ channel, recipient string }{
		`"\ufeff ann@example.test\u00a0"`:       {"EMAIL", "ann@example.test"},
		`"bob\u00ad@\u200bexample.test"`:        {"EMAIL", "bob@example.test"},
		`"Cleo Lee <cleo@example.test>\u200b"`:  {"EMAIL", "Cleo Lee <cleo@example.test>"},
		`"\u202d+1 (555) 010\u2011\u202f0199 "`: {"SMS", "+15550100199"},
	} {
		request := body("idempotencyKey", strconv.Quote(want.recipient), "recipient", pasted, "channel", strconv.Quote(want.channel))
		require.Equal(t, want.recipient, s.schedule(t, request)["recipient"])
		require.Equal(t, http.StatusOK, s.post(t, "/notifications", request).status, "it is a replay")
		require.Len(t, s.list(t, "recipient", " "+want.recipient).Items, 1)
	}
}

func TestRecipientsInvalidForTheirChannelAreRejected(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for recipient, channel := range map[string]string{
		`"ann lee@example.test"`: "EMAIL", `"a@example.test\u00a0b@example.test"`: "EMAIL", `"ann@ "`: "EMAIL",
		`"+15550100 +15550199"`: "SMS", `"\u200b "`: "PUSH", `"a\nb"`: "PUSH",
	} {
		broken := body("recipient", recipient, "channel", strconv.Quote(channel))
		s.post(t, "/notifications", broken).requireFault(t, "recipient")
		batch := s.post(t, "/notifications/batch", `{"notifications":[`+broken+`]}`)
		require.Equal(t, http.StatusOK, batch.status)
		require.Contains(t, batch.body, `"field":"recipient"`)
	}
	require.Zero(t, s.stored(t))
}
