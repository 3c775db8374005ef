package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTenantKeyChangesOnlyItsPolicyOverride(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	operator := bearer(allSystem)
	acme := bearer(acmeAll)
	const news = "/policies/news"
	stored := s.do(t, http.MethodPut, news, `{"limits":[{"max":2.0,"windowSeconds":60,"channel":"sms","drop":true}],"essential":null,
		"fallbackOnUndeliveredSeconds":90,"expireAfterSeconds":600,
		"quietHours":[{"from":"21:00:00","until":"8:00","days":["Sat","SUNDAY"]}],"timeZone":"Asia/Tokyo"}`, operator...).object(t)
	require.Equal(t, map[string]any{
		"category": "news", "tenant": nil, "essential": false, "unsubscribe": false, "timeZone": "Asia/Tokyo", "updatedAt": stored["updatedAt"],
		"fallbackOnUndeliveredSeconds": 90.0, "expireAfterSeconds": 600.0,

		"limits":     []any{map[string]any{"max": 2.0, "windowSeconds": 60.0, "channel": "SMS", "drop": true}},
		"quietHours": []any{map[string]any{"from": "21:00", "until": "08:00", "days": []any{"saturday", "sunday"}}},
	}, stored)
	require.Equal(t, http.StatusNotFound, s.do(t, http.MethodDelete, news, "", acme...).status)
	require.Equal(t, http.StatusForbidden, s.do(t, http.MethodPut, news, `{"essential":true}`, acme...).status)
	s.do(t, http.MethodPut, news+"?tenant=bolt", `{}`, acme...).requireFault(t, "tenant")
	require.Equal(t, "bolt", s.do(t, http.MethodPut, news+"?tenant=bolt", `{}`, operator...).object(t)["tenant"])
	require.Equal(t, "acme", s.do(t, http.MethodPut, news, `{}`, acme...).object(t)["tenant"])
	require.Len(t, s.get(t, "/policies", operator...).object(t)["items"], 3)
	require.Len(t, s.get(t, "/policies", acme...).object(t)["items"], 2)
	require.Equal(t, http.StatusOK, s.do(t, http.MethodDelete, news, "", acme...).status)
	require.Equal(t, stored, s.get(t, news, acme...).object(t))
}

func TestInvalidPolicyNamesItsField(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	quiet := func(members string) string { return `{"timeZone":"UTC","quietHours":[{` + members + `}]}` }
	for _, c := range [][2]string{
		{"body", `{"limit":[]}`},
		{"limits", `{"limits":{}}`},
		{"limits[0]", `{"limits":[null]}`},
		{"limits[0].max", `{"limits":[{"windowSeconds":1}]}`},
		{"limits[0].windowSeconds", `{"limits":[{"max":1,"windowSeconds":1e15}]}`},
		{"limits[0].channel", `{"limits":[{"max":1,"windowSeconds":1,"channel":"SMSS"}]}`},
		{"fallbackOnUndeliveredSeconds", `{"fallbackOnUndeliveredSeconds":1e15}`},
		{"fallbackOnUndeliveredSeconds", `{"fallbackOnUndeliveredSeconds":0.5}`},
		{"expireAfterSeconds", `{"expireAfterSeconds":31536001}`},
		{"expireAfterSeconds", `{"expireAfterSeconds":-1}`},
		{"timeZone", `{"timeZone":"Local"}`},
		{"timeZone", `{"quietHours":[{"from":"21:00","until":"08:00"}]}`},
		{"quietHours[0].from", quiet(`"from":"9pm","until":"08:00"`)},
		{"quietHours[0].from", quiet(`"from":"21:00:30","until":"08:00"`)},
		{"quietHours[0].until", quiet(`"from":"08:00","until":"08:00"`)},
		{"quietHours[0].days", quiet(`"from":"21:00","until":"08:00","days":[]`)},
		{"quietHours[0].days", quiet(`"from":"21:00","until":"08:00","days":[1]`)},
		{"quietHours", quiet(`"from":"21:00","until":"08:00"},{"from":"08:00","until":"21:00","channel":"SMS"`)},
	} {
		s.do(t, http.MethodPut, "/policies/news", c[1]).requireFault(t, c[0])
	}
	s.get(t, "/policies/a%00").requireFault(t, "category")
	s.get(t, "/policies?cursor=YSAA").requireFault(t, "cursor")
	require.Empty(t, s.get(t, "/policies").object(t)["items"])
}

func TestPutNamesWhatItRemoved(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, c := range []struct{ path, whole, part, removed string }{
		{"/policies/news", `{"unsubscribe":true,"expireAfterSeconds":60}`, `{"unsubscribe":true}`, "expireAfterSeconds: 60"},
		{"/tenants/acme/limits", `{"backlog":5,"paused":true,"users":3}`, `{"backlog":6}`, "paused: true; caps.users: 3"},
		{"/limits/defaults", `{"quotas":{"SMS":{"daily":5,"monthly":9}}}`, `{"quotas":{"SMS":{"daily":7}}}`, "quotas.SMS.monthly: 9"},
		{"/channels/SMS/budget", `{"daily":10,"reserve":2}`, `{"daily":20}`, "reserve: 2"},
	} {
		require.NotContains(t, string(s.do(t, http.MethodPut, c.path, c.whole).body), "removed")
		assert.Contains(t, string(s.do(t, http.MethodPut, c.path, c.part).body), "removed "+c.removed+".")
		require.NotContains(t, string(s.do(t, http.MethodPut, c.path, c.part).body), "removed")
	}
}
