package httpapi_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTenantLimitsOverHTTP(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	operator := bearer(allSystem)
	acme := bearer(acmeAll)
	const path = "/tenants/acme/limits"
	s.do(t, http.MethodPut, "/tenants/bolt/limits", `{"paused":true}`, operator...)
	s.do(t, http.MethodPut, path, `{"paused":true}`, operator...)
	s.do(t, http.MethodPut, path, `{"backlog":1.0,"weight":3,"horizonSeconds":63072000,"quotas":{"sms":{"daily":5},"EMAIL":{"daily":1}}}`, operator...)
	s.do(t, http.MethodPatch, path, `{"weight":0,"backlog":null,"ratePerSecond":0.5,"quotas":{"SMS":{"monthly":9},"EMAIL":{"daily":0}}}`, operator...)
	for text, field := range map[string]string{
		`{"backlog":-1}`: "backlog", `{"backlog":4294967297}`: "backlog", `{"weight":101}`: "weight", `{"ratePerSecond":"1"}`: "ratePerSecond",
		`{"horizonSeconds":1e15}`: "horizonSeconds", `{"quotas":[]}`: "quotas", `{"quotas":{"":{"daily":1}}}`: "quotas", `{"rate":1}`: "body",
		`{"quotas":{"sms":{},"SMS":{}}}`: "quotas", `{"quotas":{"SMS":{"day":1}}}`: "quotas.SMS", `{"quotas":{"SMS":{"daily":-1}}}`: "quotas",
	} {
		s.do(t, http.MethodPatch, path, text, operator...).requireFault(t, field)
	}
	stored := s.get(t, path, acme...).object(t)
	require.Equal(t, map[string]any{
		"tenant": "acme", "ratePerSecond": 0.5, "backlog": 1.0, "backlogReserve": 0.0, "horizonSeconds": 63072000.0, "weight": 0.0, "paused": false, "pausedAt": nil,
		"quotas": map[string]any{"SMS": map[string]any{"daily": 5.0, "monthly": 9.0}}, "updatedAt": stored["updatedAt"],
		"effective": map[string]any{
			"ratePerSecond": 0.5, "backlog": 1.0, "backlogReserve": 0.0, "horizonSeconds": 63072000.0, "weight": 0.0, "quotas": stored["quotas"],
		},
	}, stored)
	require.Equal(t, []any{stored}, s.get(t, "/limits", acme...).object(t)["items"])
	require.Equal(t, http.StatusNotFound, s.get(t, "/tenants/bolt/limits", acme...).status)

	first, second := body("idempotencyKey", `"1"`, "delaySeconds", "63072000"), body("idempotencyKey", `"2"`)
	s.schedule(t, first, acme...)
	full := s.do(t, http.MethodPost, "/notifications", second, acme...)
	require.Equal(t, http.StatusTooManyRequests, full.status)
	require.NotEmpty(t, full.header.Get("Retry-After"))
	batch := s.do(t, http.MethodPost, "/notifications/batch", `{"notifications":[`+first+`,`+second+`]}`, acme...)
	require.Regexp(t, `"replayed":true.*"backlog_full"`, string(batch.body))
	s.do(t, http.MethodDelete, path, "", operator...)
	s.schedule(t, second, acme...)
	require.Len(t, s.get(t, "/limits", operator...).object(t)["items"], 1)
}

func TestReservesOverHTTP(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	const path = "/tenants/acme/limits"
	s.do(t, http.MethodPut, path, `{"backlog":5,"backlogReserve":2,"quotas":{"SMS":{"daily":9,"reserve":3}}}`)
	stored := s.do(t, http.MethodPatch, path, `{"backlog":3,"quotas":{"SMS":{"daily":4}}}`).object(t)
	require.Equal(t, 2.0, stored["backlogReserve"])
	require.Equal(t, map[string]any{"SMS": map[string]any{"daily": 4.0, "reserve": 3.0}}, stored["quotas"])
	for text, field := range map[string]string{
		`{"backlog":2}`: "backlogReserve", `{"backlogReserve":4294967297}`: "backlogReserve", `{"quotas":{"SMS":{"monthly":3}}}`: "quotas",
		`{"quotas":{"EMAIL":{"reserve":1}}}`: "quotas", `{"quotas":{"SMS":{"reserve":"1"}}}`: "quotas.SMS.reserve",
	} {
		s.do(t, http.MethodPatch, path, text).requireFault(t, field)
	}
	stored = s.do(t, http.MethodPatch, path, `{"backlog":0,"quotas":{"SMS":{"daily":0}}}`).object(t)
	require.Equal(t, 0.0, stored["backlogReserve"])
	require.Empty(t, stored["quotas"])
}

func TestUsageOverHTTP(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, tenant := range []string{"acme", "bolt"} {
		_, err := s.client.Schedule(t.Context(), notifyq.Notification{
			Tenant: tenant, IdempotencyKey: "1", Channel: "EMAIL", Recipient: "ada@example.test", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
	}
	s.deliver(t)
	page := s.get(t, "/usage?limit=1&channel=email").object(t)
	day := page["items"].([]any)[0].(map[string]any)["day"].(string)
	require.Equal(t, []any{map[string]any{"day": day, "tenant": "acme", "channel": "EMAIL", "sent": 1.0}}, page["items"])
	require.Len(t, s.get(t, "/usage?cursor="+page["nextCursor"].(string)).object(t)["items"], 1)
	require.Len(t, s.get(t, "/usage?tenant=acme&from="+day+"&to="+day).object(t)["items"], 1)
	require.Empty(t, s.get(t, "/usage?to=2020-01-01").object(t)["items"])
	for query, field := range map[string]string{"from=2026-02-30": "from", "from=2026-02-02&to=2026-02-01": "to", "cursor=x": "cursor"} {
		r := s.get(t, "/usage?"+query)
		require.Equal(t, http.StatusBadRequest, r.status)
		require.Contains(t, string(r.body), `"field":"`+field+`"`)
	}
}

func TestResourcesAcceptTheirOwnResponse(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	fax := map[notifyq.Channel]notifyq.Quota{"FAX": {Daily: 1}} // another server's channel
	require.NoError(t, s.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Quotas: fax, Paused: true}, notifyq.Operation{}))
	s.do(t, http.MethodPatch, "/tenants/acme/limits", `{"exempt":["quotas.sms.daily"],"policies":3}`)
	s.do(t, http.MethodPut, "/limits/defaults", `{"backlog":9,"quotas":{"SMS":{"daily":5}},"countCopies":true}`)
	s.do(t, http.MethodPut, "/policies/news", `{"limits":[{"max":1,"windowSeconds":60}]}`)
	s.do(t, http.MethodPut, "/policies/news?tenant=acme", `{"quietHours":[{"from":"21:00","until":"08:00"}],"timeZone":"UTC"}`)
	s.post(t, hooksPath+"?tenant=acme", crmHook)
	s.post(t, hooksPath+"?noTenant=true", crmHook)
	for _, c := range []struct{ method, path, other, field string }{
		{http.MethodPut, "/tenants/acme/limits", "/tenants/bolt/limits", "tenant"},
		{http.MethodPatch, "/tenants/acme/limits", "/limits/defaults", "tenant"},
		{http.MethodPut, "/limits/defaults", "/tenants/acme/limits", "tenant"},
		{http.MethodPut, "/policies/news", "/policies/offers", "category"},
		{http.MethodPut, "/policies/news?tenant=acme", "/policies/news", "tenant"},
		{http.MethodPatch, hooksPath + "/crm?tenant=acme", hooksPath + "/crm", "tenant"},
	} {
		before := s.get(t, c.path)
		text := string(before.body)
		written := s.do(t, c.method, c.path, text)
		require.Equal(t, http.StatusOK, written.status, string(written.body))
		want, got := before.object(t), written.object(t)
		want["updatedAt"] = nil
		got["updatedAt"] = nil
		want["warning"] = nil
		got["warning"] = nil
		require.Equal(t, want, got)
		s.do(t, c.method, c.path, `{"updatedat":null,`+text[1:]).requireFault(t, "body")
		other := s.do(t, c.method, c.other, strings.ReplaceAll(text, "FAX", "EMAIL"))
		require.Equal(t, http.StatusBadRequest, other.status)
		require.Contains(t, string(other.body), `"field":"`+c.field+`"`)
	}
	require.Equal(t, http.StatusOK, s.do(t, http.MethodPut, "/tenants/bolt/limits", `{"tenant":null,"warning":null,"effective":null,"exempt":null,"policies":null}`).status)
	s.do(t, http.MethodPatch, hooksPath+"/crm", `{"secret":"mine"}`).requireFault(t, "secret")
	acme := s.get(t, "/tenants/acme/limits").object(t)
	require.Equal(t, 0.0, acme["backlog"])
	require.Subset(t, acme["effective"], map[string]any{"backlog": 9.0, "policies": 3.0, "quotas": acme["quotas"]})
}

func TestCapsOverHTTP(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s, acme := serve(t, manyKeys(t)), bearer(acmeAll)
	s.do(t, http.MethodPut, "/limits/defaults", `{"webhookEndpoints":1,"pausedGroups":1}`, bearer(allSystem)...)
	require.Equal(t, http.StatusCreated, s.post(t, hooksPath, crmHook, acme...).status)
	s.post(t, hooksPath, strings.Replace(crmHook, "crm", "erp", 1), acme...).requireProblem(t, http.StatusConflict, "cap_reached")
	require.Equal(t, http.StatusOK, s.post(t, "/groups/a/pause", "", acme...).status)
	s.post(t, "/groups/b/pause", "", acme...).requireProblem(t, http.StatusConflict, "cap_reached")
	require.Equal(t, http.StatusOK, s.post(t, "/groups/b/pause?tenant=acme", "", bearer(allSystem)...).status)
	for text, field := range map[string]string{`{"contentBytes":-1}`: "contentBytes", `{"exempt":["rate"]}`: "exempt", `{"exempt":[1]}`: "exempt"} {
		s.do(t, http.MethodPatch, "/tenants/acme/limits", text, bearer(allSystem)...).requireFault(t, field)
	}
}

func TestImportOverTheCapStoresItsOptOuts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	s.do(t, http.MethodPut, "/limits/defaults", `{"suppressions":1}`, bearer(allSystem)...)
	upload := func(key, query string) testResponse {
		const file = "address,type\na@example.com,manual\nb@example.com,manual\nc@example.com,unsubscribe\n"
		return s.post(t, "/suppressions/import?tenant=acme"+query, file, append(bearer(key), "Content-Type", "text/csv")...)
	}
	require.Contains(t, upload(acmeAll, "&dryRun=true").object(t)["warning"], "no room for 1 of the manual entries")
	refused := upload(acmeAll, "").requireProblem(t, http.StatusConflict, "cap_reached")
	require.Contains(t, refused.Detail, "cap of 1 has no room for 1 of the manual entries. All other entries were stored.")
	stored := s.get(t, "/suppressions", bearer(acmeAll)...)
	require.Len(t, stored.object(t)["items"], 2)
	require.Contains(t, stored.body, "c@example.com")

	const entry = `{"tenant":"acme","channel":"EMAIL","address":"d@example.com"}`
	require.Contains(t, s.post(t, "/suppressions", entry, bearer(acmeAll)...).requireProblem(t, http.StatusConflict, "cap_reached").Detail, "Nothing was stored")
	require.Equal(t, http.StatusOK, s.post(t, "/suppressions", entry, bearer(allSystem)...).status)
	require.Equal(t, 1.0, upload(allSystem, "").object(t)["added"])
}

func TestTenantListShowsWhatQuotasCount(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.do(t, http.MethodPut, "/tenants/acme/limits", `{"quotas":{"SMS":{"daily":5}}}`)
	require.Contains(t, s.get(t, "/tenants").body, `"quotaUsedToday":{"SMS":0},"quotaUsedThisMonth":{"SMS":0}`)
}
