package httpapi_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// fallback returns a valid fallback with the given members changed. An empty value removes a member.
func fallback(changes ...string) string {
	return body(append([]string{"idempotencyKey", "", "channel", `"SMS"`, "recipient", `"+14155550123"`}, changes...)...)
}

func TestScheduleJSONMatchesHTTPForNestedMembers(t *testing.T) {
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

func TestScheduleJSONMatchesHTTPForCombinedOptions(t *testing.T) {
	t.Parallel()
	s := serveWithAddressCheck(t)
	content, err := s.client.StoreContent(t.Context(), "shared")
	require.NoError(t, err)
	large, shared := `{"html":"`+strings.Repeat("x", 70_000)+`"}`, fmt.Sprintf(`{"text":{"$contentRef":%q}}`, content)
	options := [][]string{
		{"group", `"g"`, "category", `"c"`, "timeZone", `"UTC"`, "onAmbiguous", `"park"`, "delaySeconds", "60"},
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
		{notifyq.Notification{Group: "g", Digest: &notifyq.Digest{Key: "é", Window: time.Hour}}, []string{"digest", `{"key":"é","windowSeconds":3600}`}},
	} {
		c.n.Channel, c.n.Recipient, c.n.Payload = "EMAIL", "ann@example.test", payload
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
	t.Parallel()
	s := serve(t, nil)
	var id, zone string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `select id, current_setting('timezone') from `+s.db.Schema+`.schedule_json($1::text::jsonb)`,
		body("timeZone", `"Antarctica/Troll"`)).Scan(&id, &zone))
	require.NotEqual(t, "Antarctica/Troll", zone)
}
