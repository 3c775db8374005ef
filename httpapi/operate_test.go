package httpapi_test

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

func split(call string) (method, target string) {
	method, target, _ = strings.Cut(call, " ")
	return method, target
}

func (s *server) pageAs(t *testing.T, target, key string) page {
	t.Helper()
	saved := s.http
	defer func() { s.http = saved }()
	s.http = &http.Client{Transport: withKey{key, saved.Transport}}
	return s.page(t, target)
}

type withKey struct {
	key  string
	next http.RoundTripper
}

func (w withKey) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+w.key)
	return w.next.RoundTrip(r)
}

// byName is a provider whose result depends on the recipient's prefix.
type byName struct{}

func (byName) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	switch {
	case strings.HasPrefix(d.Recipient, "invalid"):
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("no such address"))
	case strings.HasPrefix(d.Recipient, "down"):
		return notifyq.Receipt{}, errors.New("try later")
	default:
		return notifyq.Receipt{ProviderID: "p-1"}, nil
	}
}

// deliver runs all due jobs to completion.
func (s *server) deliver(t *testing.T) {
	t.Helper()
	require.NoError(t, notifyqtest.RunDue(t.Context(), s.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: s.db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: byName{}}},
	})))
}

func (s *server) made(t *testing.T, key, recipient string, more ...string) string {
	t.Helper()
	changes := append([]string{"idempotencyKey", strconv.Quote(key), "recipient", strconv.Quote(recipient)}, more...)
	return s.schedule(t, body(changes...))["id"].(string)
}

func TestGroupProgressCountsDigestedJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, key := range []string{"1", "2"} {
		s.made(t, key, "ok@example.test", "group", `"news"`, "digest", `{"windowSeconds":60}`)
	}
	require.NoError(t, notifyqtest.Advance(t.Context(), s.db.Pool, s.db.Schema, time.Hour))
	s.deliver(t)
	require.Equal(t, 2.0, s.get(t, "/groups/news").object(t)["digested"])
}

func TestJobLifecycleOverHTTP(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	sent := s.made(t, "1", "ok@example.test")
	failed := s.made(t, "2", "invalid@example.test")
	dead := s.made(t, "3", "down@example.test", "maxAttempts", "1")
	waiting := s.made(t, "4", "ok@example.test", "delaySeconds", "3600")
	s.deliver(t)

	job := s.get(t, "/notifications/"+sent).object(t)
	require.Equal(t, "SENT", job["status"])
	require.Equal(t, "p-1", job["providerId"])
	require.NotNil(t, job["sentAt"])
	require.Nil(t, job["failedAt"])
	require.EqualValues(t, 1, job["attemptCount"])

	job = s.get(t, "/notifications/"+strings.ToUpper(failed)).object(t)
	require.Equal(t, "FAILED", job["status"])
	require.Equal(t, "refused", job["reason"])
	require.NotNil(t, job["failedAt"])
	require.Equal(t, failed, job["id"])
	attempts := s.get(t, "/notifications/"+failed+"/attempts").object(t)["items"].([]any)
	require.Len(t, attempts, 1)
	require.Equal(t, "permanent", attempts[0].(map[string]any)["class"])

	require.Len(t, s.list(t, "status", "DEAD_LETTERED").Items, 1)
	for id, status := range map[string]string{sent: "SENT", failed: "FAILED", dead: "DEAD_LETTERED"} {
		p := s.do(t, http.MethodDelete, "/notifications/"+id, "").requireProblem(t, http.StatusConflict, "not_cancellable")
		require.Equal(t, status, p.CurrentStatus)
	}
	for id, status := range map[string]string{sent: "SENT", waiting: "PENDING"} {
		p := s.post(t, "/notifications/"+id+"/retry", "").requireProblem(t, http.StatusConflict, "not_redrivable")
		require.Equal(t, status, p.CurrentStatus)
	}

	for range 2 { // the second changes nothing
		a := s.do(t, http.MethodDelete, "/notifications/"+waiting, "")
		require.Equal(t, http.StatusOK, a.status, a.body)
		require.Equal(t, "CANCELLED", a.object(t)["status"])
	}
	a := s.post(t, "/notifications/"+dead+"/retry", `{"reason":"the provider is back"}`)
	require.Equal(t, http.StatusOK, a.status, a.body)
	require.Equal(t, "PENDING", a.object(t)["status"])
	require.EqualValues(t, 1, a.object(t)["redriveCount"])
	require.NotNil(t, a.object(t)["lastRedrivenAt"])
}

func TestBulkRetryTakesOldestFirst(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for i := range 5 {
		s.made(t, "d"+strconv.Itoa(i), "down"+strconv.Itoa(i%2), "maxAttempts", "1")
	}
	s.made(t, "f", "invalid@example.test")
	s.deliver(t)
	retry := func(text string) string {
		a := s.post(t, "/notifications/retry", text)
		require.Equal(t, http.StatusOK, a.status, a.body)
		return a.body
	}
	require.JSONEq(t, `{"retried":1,"remaining":2}`, retry(`{"recipient":"down0","limit":1,"perSecond":2.5}`))
	require.JSONEq(t, `{"retried":0,"remaining":0}`, retry(`{"since":"`+"2200-01-01T00:00:00Z"+`"}`))
	require.JSONEq(t, `{"retried":4,"remaining":0}`, retry(``))
	require.JSONEq(t, `{"retried":1,"remaining":0}`, retry(`{"status":"FAILED","since":"2020-01-01T00:00:00Z","reason":"r"}`))
	require.JSONEq(t, `{"retried":0,"remaining":0}`, retry(`{}`))
	for text, field := range map[string]string{
		"null": "body", "[]": "body", `{"x":1}`: "body", `{"limit":0}`: "limit", `{"limit":1001}`: "limit", `{"limit":1.5}`: "limit",
		`{"limit":-5}`: "limit", `{"status":"SENT"}`: "status", `{"status":""}`: "status",
		`{"recipient":""}`: "recipient", `{"recipient":" "}`: "recipient", `{"perSecond":-1}`: "perSecond", `{"perSecond":"1"}`: "perSecond",
		`{"perSecond":1e7}`: "perSecond", `{"reason":1}`: "reason", `{"reason":"a\nb"}`: "reason",
		`{"reason":"` + strings.Repeat("r", 256) + `"}`: "reason",
	} {
		s.post(t, "/notifications/retry", text).requireFault(t, field)
	}
}

func TestOperationsOnUnknownIDs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, id := range []string{
		"not-a-uuid", "01890000000070008000000000000001", "{01890000-0000-7000-8000-000000000001}", strings.Repeat("a", 10_240), "%00", "1",
		"urn:uuid:01890000-0000-7000-8000-000000000001", "01890000-0000-7000-8000-00000000000g", "%2e%2e%2f", "a%2Fb",
	} {
		for _, c := range []string{"GET /notifications/%", "GET /notifications/%/attempts", "DELETE /notifications/%", "POST /notifications/%/retry"} {
			method, target := split(strings.ReplaceAll(c, "%", id))
			a := s.do(t, method, target, "")
			if strings.Contains(id, "%2e") {
				a.requireProblem(t, http.StatusNotFound, "not_found")
				continue
			}
			a.requireFault(t, "id")
		}
	}
	s.do(t, http.MethodDelete, "/notifications/01890000-0000-7000-8000-000000000001?reason=%0a", "").requireFault(t, "reason")
	s.do(t, http.MethodDelete, "/notifications/01890000-0000-7000-8000-000000000001", `{"reason":"no place for it"}`).
		requireFault(t, "body")
	s.post(t, "/channels/FAX/pause", "").requireProblem(t, http.StatusNotFound, "not_found")
	s.post(t, "/webhook-endpoints/none/enable", `{"perSecond":5}`).requireProblem(t, http.StatusNotFound, "not_found")
	s.post(t, "/webhook-endpoints/"+strings.Repeat("n", 256)+"/enable", "").requireFault(t, "name")
	s.post(t, "/webhook-endpoints/x/enable", `{"perSecond":-5}`).requireFault(t, "perSecond")
}

func TestRulesMayNameAChannelThatCoversServedOnes(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { c.Channels = []notifyq.Channel{"PUSH.ios", "PUSH.web"} })
	require.Contains(t, s.post(t, "/channels/push/pause", "").body, `"channel":"PUSH","paused":true`)
	resumed := s.post(t, "/channels/PUSH.ios/resume", "").body
	require.Contains(t, resumed, `"paused":true`)
	require.Contains(t, resumed, "stays paused until")
	s.post(t, "/channels/PUS/pause", "").requireProblem(t, http.StatusNotFound, "not_found")
	require.Contains(t, s.do(t, http.MethodPut, "/tenants/acme/limits", `{"quotas":{"PUSH":{"daily":5}},"reason":"plan"}`).body, `"PUSH":{"daily":5`)
}

func TestPausedChannelsAndReceivers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	require.JSONEq(t, `{"channel":"EMAIL","paused":true}`, s.post(t, "/channels/EMAIL/pause", "").body)
	s.made(t, "1", "ok")
	stats, err := s.client.Stats(t.Context())
	require.NoError(t, err)
	require.Zero(t, stats.QueueLag)
	require.JSONEq(t, `{"channel":"EMAIL","paused":false}`, s.post(t, "/channels/EMAIL/resume", `{"reason":"ok"}`).body)

	_, err = s.db.Pool.Exec(t.Context(), `insert into `+s.db.Schema+`.webhook_endpoints (name, target, failures, failing_since, disabled_at, reason)
		values ('shop', '', 7, '2026-01-01', '2026-01-06', 'failing')`)
	require.NoError(t, err)
	require.JSONEq(t, `{"items":[{"name":"shop","failures":7,"failingSince":"2026-01-01T00:00:00.000000Z",
		"disabledAt":"2026-01-06T00:00:00.000000Z","reason":"failing"}]}`, s.get(t, "/webhook-endpoints").body)
	require.JSONEq(t, `{"name":"shop","retried":0,"more":false}`, s.post(t, "/webhook-endpoints/shop/enable", `{"reason":"ok"}`).body)
	require.Contains(t, s.get(t, "/webhook-endpoints").body, `"disabledAt":null`)
}

func TestCancelAndRetryRaceWithoutServerErrors(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	id := s.made(t, "1", "ok", "delaySeconds", "60")
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			method, target := http.MethodDelete, "/notifications/"+id
			if i%2 == 0 {
				method, target = http.MethodPost, target+"/retry"
			}
			a := s.do(t, method, target, "")
			if a.status != http.StatusOK && a.status != http.StatusConflict {
				t.Errorf("%s: %d", method, a.status)
			}
		})
	}
	wg.Wait()
	require.Equal(t, "CANCELLED", s.get(t, "/notifications/"+id).object(t)["status"])
}

func TestListAndSearchTakeTheSameFilters(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.schedule(t, body("idempotencyKey", `"1"`, "recipient", `"billing@example.com"`))
	second := s.schedule(t, body("idempotencyKey", `"2"`, "recipient", `"Billing@example.com"`))
	_, err := s.db.Pool.Exec(t.Context(), "update "+s.db.Schema+".notification_queue set last_error = 'timeout' where id = $1", second["id"])
	require.NoError(t, err)
	created := second["createdAt"].(string)
	for filter, want := range map[[2]string]int{
		{"since", created}: 1, {"until", created}: 1, {"tenant", "acme"}: 0, {"error", "timeout"}: 1, {"errorContains", "TIME"}: 1, {"providerId", "x"}: 0,
	} {
		listed := s.get(t, "/notifications?"+filter[0]+"="+filter[1])
		require.Len(t, listed.object(t)["items"], want, filter)
		require.Equal(t, listed.body, s.post(t, "/notifications/search", `{"`+filter[0]+`":"`+filter[1]+`"}`).body)
	}
	require.Len(t, s.post(t, "/notifications/search", `{"query":"billing@example.com"}`).object(t)["items"], 2)
	require.NotNil(t, s.get(t, "/notifications?limit=1").object(t)["scannedTo"])
	s.get(t, "/notifications?since=yesterday").requireFault(t, "since")
	s.get(t, "/notifications?providerId=%20").requireFault(t, "providerId")
	s.get(t, "/notifications?idempotencyKey=1&tenant=a").requireFault(t, "idempotencyKey")
	s.post(t, "/notifications/search", `{"query":" "}`).requireFault(t, "query")
}

func TestJobsAreFilteredAndErasedByUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	require.Equal(t, "u1", s.schedule(t, body("user", `"u1"`))["user"])
	require.Nil(t, s.schedule(t, body("idempotencyKey", `"other"`))["user"])
	listed := s.get(t, "/notifications?user=u1")
	require.Len(t, listed.object(t)["items"], 1)
	require.Equal(t, listed.body, s.post(t, "/notifications/search", `{"user":"u1"}`).body)
	require.Equal(t, listed.body, s.post(t, "/notifications/search", `{"query":"u1"}`).body)
	require.EqualValues(t, 1, s.post(t, "/notifications/cancel", `{"user":"u1","dryRun":true}`).object(t)["count"])

	s.post(t, "/notifications/cancel", `{"user":"","dryRun":true}`).requireFault(t, "user")
	s.post(t, "/recipients/erase", `{"user":"u1","recipient":"ann@example.com"}`).requireFault(t, "user")
	s.post(t, "/recipients/erase", `{}`).requireFault(t, "recipient")
	require.EqualValues(t, 1, s.post(t, "/recipients/erase", `{"user":"u1"}`).object(t)["erased"])
	require.Empty(t, s.get(t, "/notifications?user=u1").object(t)["items"])
}

func TestBulkCancelNeedsACountFirst(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	id := s.schedule(t, body())["id"].(string)
	s.post(t, "/notifications/cancel", `{"channel":null}`).requireFault(t, "until")
	counted := s.post(t, "/notifications/cancel", `{"dryRun":true}`).object(t)
	require.EqualValues(t, 1, counted["count"])
	s.schedule(t, body("idempotencyKey", `"later"`))
	require.Equal(t, counted, s.post(t, "/notifications/cancel", `{"until":"`+counted["until"].(string)+`"}`).object(t))
	conflict := s.post(t, "/notifications/"+id+"/send-now", "").requireProblem(t, http.StatusConflict, "not_pending")
	require.Equal(t, "CANCELLED", conflict.CurrentStatus)
}

func TestRevealAndErasureNeedTheirScopesAndAreAudited(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const revealer, reason, erase = "revealer-0123456789", `{"reason":"ticket"}`, `{"recipient":"ANN@example.com","reason":"ticket"}`
	s := serve(t, keys(t, acmeRead+":acme:read+schedule,"+revealer+":acme:reveal,"+operator+":acme:operate"))
	job := s.schedule(t, body("recipient", `"ann@example.com"`, "payload", `{"code":12345678901234567890}`), bearer(acmeRead)...)
	reveal := "/notifications/" + job["id"].(string) + "/reveal"

	s.post(t, reveal, reason, bearer(acmeRead)...).requireProblem(t, http.StatusForbidden, "missing_scope")
	s.post(t, reveal, `{}`, bearer(revealer)...).requireFault(t, "reason")
	shown := s.post(t, reveal, reason, bearer(revealer)...)
	require.Contains(t, shown.body, `"payload":{"code":12345678901234567890}`)
	require.Equal(t, "no-store", shown.header.Get("Cache-Control"))

	s.post(t, "/recipients/erase", erase, bearer(revealer)...).requireProblem(t, http.StatusForbidden, "missing_scope")
	s.post(t, "/recipients/erase", `{}`, bearer(operator)...).requireFault(t, "recipient")
	s.post(t, "/recipients/erase", `{"recipient":"a","tenant":"other"}`, bearer(operator)...).requireFault(t, "tenant")
	require.JSONEq(t, `{"erased":1,"cancelled":1,"inFlight":0}`, s.post(t, "/recipients/erase", erase, bearer(operator)...).body)
	require.Contains(t, s.post(t, reveal, reason, bearer(operator)...).body, `"payload":null`)

	var audit []string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(),
		"select array_agg(what order by id) from "+s.db.Schema+".operations where actor like 'key:%' and reason = 'ticket'").Scan(&audit))
	require.Equal(t, []string{"reveal", "erase", "reveal"}, audit)
	require.NotContains(t, s.logs.String(), "@example.com")
}

func TestTenantsCannotReachEachOthersGroups(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	require.Equal(t, http.StatusOK, s.post(t, "/groups/news/pause?tenant=acme", "", bearer(allSystem)...).status)
	s.get(t, "/groups/news", bearer(otherAll)...).requireProblem(t, http.StatusNotFound, "not_found")
	s.get(t, "/groups/news?tenant=acme", bearer(otherAll)...).requireFault(t, "tenant")
	s.post(t, "/groups/news/cancel?tenant=acme", "", bearer(otherAll)...).requireFault(t, "tenant")
	require.Equal(t, http.StatusOK, s.post(t, "/groups/news/cancel", "", bearer(otherAll)...).status)
	require.NotNil(t, s.get(t, "/groups/news", bearer(acmeAll)...).object(t)["pausedAt"])
	s.post(t, "/groups/a%00/pause", "", bearer(acmeAll)...).requireFault(t, "group")
}

func TestHoldsRequireAKeyForAllTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s, job := serve(t, manyKeys(t)), uuid.New()
	s.db.HoldTenant(t, "acme", job)
	items := s.do(t, http.MethodGet, "/holds", "", bearer(allSystem)...).object(t)["items"].([]any)
	require.Len(t, items, 1)
	hold := items[0].(map[string]any)
	require.NotNil(t, hold["since"])
	require.Equal(t, map[string]any{
		"channel": "EMAIL", "scope": "tenant", "allTenants": false, "tenant": "acme", "destination": nil, "circuitOpen": true,
		"cause": "misconfigured", "jobId": job.String(), "since": hold["since"], "probeAt": hold["since"],
		"provider": nil, "failedOver": false,
	}, hold)
	require.Equal(t, http.StatusForbidden, s.do(t, http.MethodGet, "/holds", "", bearer(acmeAll)...).status)
}

// The CLI calls these routes too.
func TestRedriveOverHTTPSendsToARefusedAddress(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	single := s.made(t, "1", "ann@example.test")
	bulk := s.made(t, "2", "bob@example.test")

	refusing := &notifyqtest.Provider{Answer: func(notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Suppress(errors.New("no such user"), notifyq.SuppressionBounce)
	}}
	require.NoError(t, notifyqtest.RunDue(t.Context(), s.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema:    s.db.Schema,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: refusing}},
	})))
	require.Len(t, s.get(t, "/suppressions").object(t)["items"], 2)

	require.Equal(t, http.StatusOK, s.post(t, "/notifications/"+single+"/retry", "").status)
	require.Equal(t, http.StatusOK, s.post(t, "/notifications/retry", `{"status":"FAILED"}`).status)
	s.deliver(t)

	for _, id := range []string{single, bulk} {
		require.Equal(t, "SENT", s.get(t, "/notifications/"+id).object(t)["status"])
	}
}

func TestRedriveOverHTTP(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.made(t, "1", "down@example.test", "maxAttempts", "1")
	s.made(t, "2", "down@example.test", "maxAttempts", "1")
	failed := s.made(t, "3", "invalid@example.test")
	s.deliver(t)
	failures := s.get(t, "/failures").object(t)
	require.EqualValues(t, 3, failures["lookedAt"])
	kinds := failures["items"].([]any)
	require.Len(t, kinds, 2)
	require.Equal(t, "try later", kinds[0].(map[string]any)["error"])
	require.EqualValues(t, 2, kinds[0].(map[string]any)["count"])
	require.Equal(t, failed, kinds[1].(map[string]any)["jobId"])
	require.Len(t, s.get(t, "/failures?status=FAILED").object(t)["items"], 1)

	counted := s.post(t, "/redrives", `{"dryRun":true,"error":"try later"}`).object(t)
	require.Nil(t, counted["id"])
	require.Equal(t, "counted", counted["state"])
	require.EqualValues(t, 2, counted["total"])
	require.Empty(t, s.get(t, "/redrives").object(t)["items"])

	r := s.post(t, "/redrives", `{"status":"DEAD_LETTERED","channel":"email","perSecond":0.5,"reason":"back"}`).object(t)
	require.Equal(t, "running", r["state"])
	require.Equal(t, "back", r["reason"])
	require.EqualValues(t, 0.5, r["perSecond"])
	target := "/redrives/" + r["id"].(string)
	require.Equal(t, r, s.get(t, target).object(t))
	for action, state := range map[string]string{"pause": "paused", "resume": "running"} {
		require.Equal(t, state, s.post(t, target+"/"+action, `{"reason":"why"}`).object(t)["state"])
	}
	cancelled := s.post(t, target+"/cancel", `{"reason":"enough"}`).object(t)
	require.Equal(t, "cancelled", cancelled["state"])
	require.Equal(t, "enough", cancelled["changeReason"])
	s.post(t, target+"/resume", "").requireProblem(t, http.StatusConflict, "redrive_over")

	for text, field := range map[string]string{
		"[]": "body", `{"x":1}`: "body", `{"status":"SENT"}`: "status", `{"dryRun":1}`: "dryRun", `{"dryRun":"true"}`: "dryRun",
		`{"channel":"E MAIL"}`: "channel", `{"recipient":""}`: "recipient", `{"error":""}`: "error", `{"error":" "}`: "error", `{"perSecond":-1}`: "perSecond",
		`{"until":"yesterday"}`: "until", `{"since":"2026-01-02T00:00:00Z","until":"2026-01-01T00:00:00Z"}`: "until", `{"reason":"a\nb"}`: "reason",
	} {
		s.post(t, "/redrives", text).requireFault(t, field)
	}
	s.get(t, "/redrives/x").requireFault(t, "id")
	s.get(t, "/failures?status=SENT").requireFault(t, "status")
}
