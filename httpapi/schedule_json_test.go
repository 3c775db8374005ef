package httpapi_test

import (
	"encoding/json"
	"fmt"
	"maps"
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
	"github.com/notifyq/notifyq/internal/test/level"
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
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema: db.Schema, Recipients: map[notifyq.Channel]func(string) (string, error){"EMAIL": checkAddress},
	}))
	require.NoError(t, err)
	return serveOn(t, db, func(c *standalone.Config) { c.Client = client })
}

// viaSQL returns new, replayed, key_reused, or the invalid field with its rule.
func (s *server) viaSQL(t *testing.T, request string) (outcome string) {
	t.Helper()
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `
		select case when replayed then 'replayed' when id is not null then 'new' when error = 'invalid' then detail else error end
		  from `+s.db.Schema+`.try_schedule_json($1::text::jsonb)`, request).Scan(&outcome), "%.300s", request)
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

// withoutSQLAdvice removes what SQL adds to a rule: how to pass a column, and a longer name of a field.
var withoutSQLAdvice = strings.NewReplacer(
	"; cast the number to text", "",
	"; if a column without a time zone is in UTC, pass column || 'Z'", "",
	`"window"; did you mean windowSeconds?`, `"window"`,
	`"after"; did you mean afterSeconds?`, `"after"`,
	`"delay"; did you mean delaySeconds?`, `"delay"`,
)

// compare schedules a request both ways, and checks that the outcomes and stored jobs are equal.
func (s *server) compare(t *testing.T, key string, changes ...string) {
	t.Helper()
	request := func(prefix string) string {
		return body(append([]string{"idempotencyKey", strconv.Quote(prefix + key)}, changes...)...)
	}
	label := fmt.Sprintf("%+.200q", changes)
	want := s.viaHTTP(t, request("http"))
	if !assert.Equal(t, want, withoutSQLAdvice.Replace(s.viaSQL(t, request("sql"))), label) || want != "new" {
		return
	}
	var rows []string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `
		select array_agg((
		    select string_agg(concat_ws(' ',
		               to_jsonb(n) - '{id,idempotency_key,created_at,scheduled_at,payload,fallback_id,fallback_for}'::text[],
		               to_jsonb(q) - '{id,updated_at,next_attempt_at,deadline_at}'::text[], q.deadline_at = q.next_attempt_at,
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
			`{"$notifyqTemplate":null}`, `{"\u0024notifyqTemplate":{}}`, `{"a":{"$notifyqTemplate":{}}}`, `["$notifyqTemplate"]`,
			`{"$notifyqTemplate":{"data":"` + strings.Repeat("x", 100_000) + `"}}`,
			strings.Repeat("[", 65) + strings.Repeat("]", 65), `{"html":"` + strings.Repeat("x", 100_000) + `"}`,
		},
		"recipient": jsonStrings(
			"ann@example.test ", "\ufeffann\u200b @ example.test\r\n", "jürgen@bücher.example", "Billing <billing@example.test>",
			"Lee, Ann\u00a0<ann@example.test >", `"a@b \"c\"" <ann@example.test>`, "👩\u200d💻 \uf8ff <ann@example.test>",
			"ann@\u0646\u200c\u0627.example", "mailto:ann@example.test;", "billing@example,com", "a@example.test, b@example.test",
			"A <a@example.test>, B <b@example.test>", "ann lee@example.test", "ann@", "a..b@example.test", "a@-b.test", "customer 17",
			`"a..b"@example.test`, `Ann <"a."@example.test>`, `".a"@example.test`, `"a.b"@example.test`, `"a..b,c"@example.test`, `""@example.test`,
			"a\nb", " ", strings.Repeat("a", 321), strings.Repeat("a", 65)+"@example.test", "a@"+strings.Repeat("b", 64),
		),
		"group":     jsonStrings("", " ", "booking/17 ", `"a\b"`, "é\u00a0👩\u200d💻", "a\n", "a\u202e", strings.Repeat("a", 255), strings.Repeat("é", 128)),
		"user":      append(jsonStrings("", " ", "u/17 ", `"a\b"`, "é\u00a0", "a\n", "a\u202e", strings.Repeat("a", 255), strings.Repeat("é", 128)), "17"),
		"replace":   {"false", `"true"`, "1"},
		"sensitive": {"false", `"true"`, "1"},
		"category":  jsonStrings("", "News.v2_a-b", " news", "news\n", "2fa", "é", strings.Repeat("a", 64), strings.Repeat("a", 65)),
		"timeZone": jsonStrings(
			"", "UTC", "Europe/Berlin", "America/Argentina/Buenos_Aires", "America/Port-au-Prince", "Etc/GMT+5", "Etc/GMT-14", "Etc/GMT+13",
			"europe/berlin", "Europe/Berlin ", "Europe", "Mars/Olympus", "Local", "localtime", "PST", "UTC+3", "+02:00", "Z", "Interval", "../UTC",
		),
		"fallback": {
			fallback(), fallback("after", "1"), fallback("fallback", fallback()), fallback("expiresAt", times[0]), `"SMS"`,
			fallback("payload", `{"$notifyqTemplate":{}}`),
			fallback("payload", `"`+strings.Repeat("x", 65_535)+`"`), fallback("payload", `{"$contentRef":"`+strings.Repeat("0", 64)+`"}`),
		},
		"digest": {`{"windowSeconds":60}`, `{"window":60}`, "60"},
	}
}

func TestSystemScheduleJSONMatchesHTTP(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveWithAddressCheck(t)
	cases := memberCases()
	times := cases["sendAt"]
	for member := range s.document(t).Components.Schemas["Notification"].Properties {
		require.Contains(t, cases, member, "add the new member to try_schedule_json and to this test")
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

func TestScheduleJSONTakesSQLValues(t *testing.T) {
	level.Slow(t)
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
	level.Slow(t)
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
	level.Slow(t)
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

// fallback returns a valid fallback with the given members changed. An empty value removes a member.
func fallback(changes ...string) string {
	return body(append([]string{"idempotencyKey", "", "channel", `"SMS"`, "recipient", `"+14155550123"`}, changes...)...)
}

func TestSystemScheduleJSONMatchesHTTPForNestedMembers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveWithAddressCheck(t)
	cases, schemas := memberCases(), s.document(t).Components.Schemas
	maps.Copy(cases, map[string][]string{
		"afterSeconds": cases["delaySeconds"], "windowSeconds": append([]string{"7776000", "7776001"}, cases["delaySeconds"]...), "key": cases["group"],
	})
	for name, valid := range map[string][]string{
		"Fallback": {"idempotencyKey", ""},
		"Digest":   {"idempotencyKey", "", "recipient", "", "channel", "", "payload", "", "windowSeconds", "60"},
	} {
		require.NotEmpty(t, schemas[name].Properties)
		for member := range schemas[name].Properties {
			require.Contains(t, cases, member)
			for i, value := range append([]string{"", "null", "true", "[]"}, cases[member]...) {
				s.compare(t, member+strconv.Itoa(i), "expiresAt", cases["expiresAt"][0], strings.ToLower(name), body(append(valid, member, value)...))
			}
		}
	}
}

func TestSystemScheduleJSONMatchesHTTPForCombinedOptions(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveWithAddressCheck(t)
	content, err := s.client.StoreContent(t.Context(), "shared")
	require.NoError(t, err)
	large, shared := `{"html":"`+strings.Repeat("x", 70_000)+`"}`, fmt.Sprintf(`{"text":{"$contentRef":%q}}`, content)
	options := [][]string{
		{"group", `"g"`, "category", `"c"`, "timeZone", `"UTC"`, "onAmbiguous", `"park"`, "delaySeconds", "60"},
		{"user", `"ann"`},
		{"payload", `{"$notifyqTemplate":{}}`},
		{"fallback", body("idempotencyKey", "", "payload", `{"$notifyqTemplate":`+large+`}`)},
		{"sensitive", "true"},
		{"digest", `{"windowSeconds":60}`},
		{"payload", large},
		{"payload", shared},
		{"fallback", fallback("afterSeconds", "30")},
		{"fallback", fallback("payload", shared)},
		{"fallback", body("idempotencyKey", "", "payload", large)},
	}
	for i, first := range options {
		for j, second := range options[:i] {
			s.compare(t, fmt.Sprint(i, j), append(first, second...)...)
		}
	}
}

func TestOptionErrorsNameTheMember(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for want, changes := range map[string][]string{
		"replace: requires a group":                   {"replace", "true"},
		"sensitive: must be true or false":            {"sensitive", `"true"`},
		"fallback.payload: is required":               {"fallback", fallback("payload", "")},
		"fallback.afterSeconds: must not be negative": {"fallback", fallback("afterSeconds", "-1")},
		"digest.windowSeconds: must be from 1 second": {"digest", `{"windowSeconds":0}`},
		"digest: cannot be combined with Sensitive":   {"digest", `{"windowSeconds":1}`, "sensitive", "true"},
		"fallback: cannot be combined with Digest":    {"digest", `{"windowSeconds":1}`, "fallback", fallback()},
	} {
		assert.Contains(t, s.viaHTTP(t, body(changes...)), want)
		assert.Contains(t, s.viaSQL(t, body(changes...)), want)
	}
	require.Contains(t, s.viaHTTP(t, body("fallback", fallback("channel", `"FAX"`))), "fallback.channel: must be one of")
}

func TestOptionsReplayAcrossGoHTTPAndSQL(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	payload := json.RawMessage(`{"t":1}`)
	for i, c := range []struct {
		n       notifyq.Notification
		members []string
	}{
		{
			notifyq.Notification{
				Group: "g", Replace: true, Category: "c", TimeZone: "Asia/Tokyo", Sensitive: true,
				Fallback: &notifyq.Fallback{After: time.Minute, Channel: "SMS", Recipient: "+1 415 555 0123", Payload: payload},
			},
			[]string{"replace", "true", "category", `"c"`, "timeZone", `"Asia/Tokyo"`, "sensitive", "true", "fallback", fallback("afterSeconds", "60")},
		},
		{notifyq.Notification{Group: "g", TimeZone: "UTC", User: "é/1"}, []string{"timeZone", `"UTC"`, "user", `"é/1"`}},
		{notifyq.Notification{Group: "g", Digest: &notifyq.Digest{Key: "é", Window: time.Hour}}, []string{"digest", `{"key":"é","windowSeconds":3600}`}},
	} {
		c.n.Channel = "EMAIL"
		c.n.Recipient = "ann@example.test"
		c.n.Payload = payload
		viaGo := func(t *testing.T, _ string) string {
			t.Helper()
			scheduled, err := s.client.Schedule(t.Context(), c.n)
			require.NoError(t, err)
			return map[bool]string{false: "new", true: "replayed"}[scheduled.Replayed]
		}
		ways := []func(*testing.T, string) string{viaGo, s.viaHTTP, s.viaSQL}
		for j, first := range ways {
			c.n.IdempotencyKey = fmt.Sprint(i, j)
			members := append([]string{"idempotencyKey", strconv.Quote(c.n.IdempotencyKey), "recipient", `"ann@example.test"`, "group", `"g"`}, c.members...)
			require.Equal(t, "new", first(t, body(members...)))
			for _, again := range ways {
				require.Equal(t, "replayed", again(t, body(members...)))
			}
			for k := 0; k < len(c.members); k += 2 {
				changed := body(append(members, c.members[k], "null")...)
				require.Equal(t, "key_reused", s.viaHTTP(t, changed), changed)
				require.Equal(t, "key_reused", s.viaSQL(t, changed), changed)
			}
		}
	}
}

func TestOnlyANewRequestReplaces(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	request := func(key string, changes ...string) string {
		return body(append([]string{"idempotencyKey", strconv.Quote(key), "group", `"g"`, "replace", "true"}, changes...)...)
	}
	requireJobs := func(pending, cancelled int) {
		t.Helper()
		p, err := s.client.Group("g").Progress(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int{pending, cancelled}, []int{p.Pending, p.Cancelled})
	}
	require.NotContains(t, s.schedule(t, request("a")), "replaced")
	require.Equal(t, "new", s.viaSQL(t, request("b", "fallback", fallback())))
	requireJobs(2, 1)
	for _, other := range []string{request("a"), request("b"), request("c", "expiresAt", `"2020-01-01T00:00:00Z"`), request("c", "tenant", `"other"`)} {
		s.viaSQL(t, other)
		requireJobs(2, 1)
	}
	require.EqualValues(t, 2, s.schedule(t, request("c"))["replaced"])

	batch := s.post(t, "/notifications/batch", `{"notifications":[`+request("d")+","+request("e")+","+request("f", "digest", "{}")+`]}`)
	require.Equal(t, 1, strings.Count(batch.body, `"replaced":1`), batch.body)
	require.Contains(t, batch.body, `"digest.windowSeconds"`)
	requireJobs(2, 4)
}

func TestJobReportsItsOptions(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	job := s.schedule(t, body("group", `"g"`, "category", `"c"`, "timeZone", `"UTC"`, "sensitive", "true", "fallback", fallback()))
	require.Equal(t, job, s.get(t, fmt.Sprint("/notifications/", job["id"])).object(t))
	require.Subset(t, s.get(t, fmt.Sprint("/notifications/", job["fallbackId"])).object(t),
		map[string]any{"group": "g", "category": "c", "timeZone": "UTC", "sensitive": true, "fallbackFor": job["id"], "fallbackId": nil})

	item := s.schedule(t, body("idempotencyKey", `"item"`, "digest", `{"key":"d","windowSeconds":60}`))
	require.Equal(t, item, s.get(t, fmt.Sprint("/notifications/", item["id"])).object(t))
	require.Equal(t, map[string]any{"key": "d", "windowSeconds": 60.0}, item["digest"])
}

func TestScheduleJSONKeepsTheSessionTimeZone(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	var id, zone string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `select id, current_setting('timezone') from `+s.db.Schema+`.schedule_json($1::text::jsonb)`,
		body("timeZone", `"Antarctica/Troll"`)).Scan(&id, &zone))
	require.NotEqual(t, "Antarctica/Troll", zone)
}
