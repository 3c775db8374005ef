package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const healthy = `{"level":"ok","problems":[],"channels":[]}`

const statusNow = `{"problems":[
	{"code":"no_worker","level":"critical","text":"PUSH has no worker.","do":"Start one."},
	{"code":"circuit_open","level":"warning","channel":"CHAT","text":"CHAT is failing.","do":"Check it.","jobId":"j3"},
	{"code":"channel_paused","level":"warning","text":"SMS was paused.","since":"2026-01-02T03:14:00Z","do":"Resume it.","command":"notifyq resume SMS"}
],"channels":[
	{"channel":"EMAIL","paused":false,"workers":2,"due":5,"waitSeconds":61},
	{"channel":"PUSH","paused":false,"workers":0,"due":3,"waitSeconds":30},
	{"channel":"CHAT","paused":false,"workers":1,"due":10001,"waitSeconds":700,"doubtedAt":"2026-01-02T03:20:00Z","nextTryAt":"2026-01-02T03:26:10Z"},
	{"channel":"SMS","paused":true,"pausedAt":"2026-01-02T03:14:00Z","pausedBy":"ann","reason":"the provider moves","workers":1,"due":0,"waitSeconds":0},
	{"channel":"FAX","paused":false,"workers":1,"due":1,"waitSeconds":1}]}`

func TestStatusPrintsProblemsAndDetails(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"GET /status": statusNow,
		"GET /workers": `{"items":[{"name":"w-1","alive":true,"leftAlone":[{"channel":"CHAT","jobId":"j3"}]},
			{"name":"w-2","alive":false,"goneAt":"2026-01-02T03:00:00Z"},{"name":"w-3","alive":false,"goneAt":null},
			{"name":"w-4","alive":true,"draining":true}]}`,
		"GET /metrics": `{"jobs":{"pending":12345,"deadLettered":2},"webhooks":{"pending":1200,"givenUp":3},"estimated":true}`,
	})
	got := api.run(t, "status")
	require.Equal(t, exitDone, got.code, got.err)
	require.Equal(t, `CRITICAL: PUSH has no worker.
  Start one.
WARNING: CHAT is failing.
  For an example: notifyq explain j3
  Check it.
WARNING: SMS was paused. Since 03:14 (12 min ago).
  Resume it: notifyq resume SMS

Jobs (up to 60 s ago): 12,345 PENDING, 0 PROCESSING, 2 DEAD_LETTERED, 0 FAILED, 0 SENT (estimated)
Events: 1,200 pending, 3 parked (no longer retried)

Draining workers: w-4

CHANNEL  STATE         WORKERS  DUE     LAG
EMAIL    active        2        5       61 s
PUSH     active        0        3       30 s
CHAT     circuit open  1        10,001  11 min
SMS      paused        1        0
FAX      active        1        1       1 s
`, got.out)
}

// Redriven jobs that fail again should not look like a new incident.
func TestStatusLinksFailuresToRecentRedrive(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"GET /status": `{"channels":[],"problems":[
			{"code":"jobs_failed","level":"warning","channel":"EMAIL","text":"40 jobs failed.","do":"Fix them."},
			{"code":"jobs_failed","level":"warning","channel":"SMS","text":"2 jobs failed.","do":"Fix them."}]}`,
		"GET /redrives": `{"items":[{"id":"r1","state":"running","status":"FAILED","channel":"EMAIL","total":40,"done":5,"startedAt":"2026-01-02T03:21:00Z","startedBy":"bob","reason":"the mailbox is back"},
			{"id":"r0","state":"done","status":"FAILED","total":7,"done":7,"startedAt":"2026-01-01T03:21:00Z","endedAt":"2026-01-01T03:22:00Z"}]}`,
	})
	require.Equal(t, `WARNING: 40 jobs failed.
  These may be redriven jobs failing again; see REDRIVE below.
  Fix them.
WARNING: 2 jobs failed.
  Fix them.
REDRIVE running: started at 03:21 (5 min ago) by bob: "the mailbox is back". 5 of 40 FAILED jobs requeued. To stop it: notifyq redrives cancel r1
`, api.run(t, "status").out)
}

func TestWorkersShowsStateAndChannels(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /workers": `{"items":[
		{"name":"mail-1","version":"v1.0.0","channels":["EMAIL","SMS"],"startedAt":"2026-01-02T03:00:00Z","alive":true,"leftAlone":[{"channel":"SMS"}]},
		{"name":"push-1","version":"v1.0.0","channels":["PUSH"],"startedAt":"2026-01-02T03:00:00Z","alive":true,"draining":true},
		{"name":"push-2","version":"v1.0.0","channels":["PUSH"],"startedAt":"2026-01-02T03:00:00Z","alive":false,"goneAt":"2026-01-02T03:20:00Z"}]}`})
	require.Equal(t, `NAME    STATE                CHANNELS   STARTED     VERSION  OPEN CIRCUITS
mail-1  running              EMAIL,SMS  26 min ago  v1.0.0   SMS
push-1  draining             PUSH       26 min ago  v1.0.0
push-2  offline (6 min ago)  PUSH       26 min ago  v1.0.0
`, api.run(t, "workers").out)
	require.Contains(t, api.run(t, "workers", "-o", "json").first(), `"name":"mail-1"`)
}

func TestFailuresNameTheCommandThatRedrivesThem(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /failures": `{"items":[{"status":"FAILED","channel":"EMAIL","error":"550 <*>: it's no user","count":39,"jobId":"j1"}]}`})
	require.Contains(t, api.run(t, "failures").err, `: notifyq redrive -status FAILED -channel EMAIL -error '550 <*>: it'\''s no user'`+"\n")
}

func TestStatusIsOKOnlyAfterAReport(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /status": healthy}).then("GET /status", `{}`)
	require.Equal(t, "OK: no problems found.\n", api.run(t, "status").out)
	require.Equal(t, exitFailed, api.run(t, "status").code)
}

func TestWorkersDoesNotGuessWhenAWorkerWentOffline(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /workers": `{"items":[
		{"name":"a","unresponsive":true,"seenAt":"2026-01-02T03:17:00Z"},{"name":"b","seenAt":"2026-01-02T03:20:00Z"}]}`})
	require.Regexp(t, `(?s)unresponsive for 9 min.*last seen 6 min ago`, api.run(t, "workers").out)
}

func TestStatusNamesHeldScopes(t *testing.T) {
	t.Parallel()
	const common = `"channel":"EMAIL","since":"2026-01-02T03:20:00Z","jobId":"j1"`
	api := newFake(t, map[string]string{
		"GET /status": healthy,
		"GET /holds": `{"items":[
			{` + common + `,"scope":"provider","allTenants":true,"cause":"throttled"},
			{` + common + `,"scope":"destination","allTenants":true,"destination":"a.example","circuitOpen":true,"cause":"failing"},
			{` + common + `,"scope":"destination","tenant":"acme","destination":"b.example","circuitOpen":true,"cause":"failing"},
			{` + common + `,"scope":"recipient","circuitOpen":true,"cause":"throttled"}]}`,
	})
	require.Equal(t, `OK: no problems found.

HELD BACK                                     STATE         CAUSE      FOR
all EMAIL jobs                                rate lowered  throttled  6 min
EMAIL jobs to a.example                       circuit open  failing    6 min
EMAIL jobs of tenant "acme" to b.example      circuit open  failing    6 min
EMAIL jobs without a tenant to one recipient  circuit open  throttled  6 min
`, api.run(t, "status").out)
}

func TestExplainShowsTheErrorBehindAHold(t *testing.T) {
	t.Parallel()
	api := explained(t, aJob(jobID, "PENDING"), `{"code":"circuit_open","text":"The circuit is open.","jobId":"`+otherID+`"}`)
	api.then("GET /notifications/"+otherID, aJob(otherID, "PENDING", `"lastError":"451"`))
	require.Equal(t, `PENDING: the circuit is open. Last error: "451". Sending resumes when a probe succeeds. See also: notifyq explain `+otherID,
		api.run(t, "explain", jobID).first())
}

func TestStatusShowsBouncesWithoutCountingJobs(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /status": `{"channels":[
		{"channel":"EMAIL","reports":{"sent":124,"bounced":6,"hardBounced":5,"complained":1}},
		{"channel":"PUSH"},
		{"channel":"SMS","reports":{"sent":9}}]}`})

	const want = "\n\nEMAIL in the last 24 h: 6 bounces and 1 complaint among 124 sent jobs.\nFor details: notifyq deliverability -since 24h\n"
	require.Contains(t, api.run(t, "status").out, want)
	require.NotContains(t, strings.Join(api.requests(), "\n"), "/deliverability")
}

func TestStatusShowsATenantsBouncesAndComplaints(t *testing.T) {
	t.Parallel()
	const counts = `"items":[{"tenant":"a","channel":"EMAIL","sent":124,"bounced":6,"hardBounced":5,"complained":1},
		{"tenant":"a","channel":"SMS","sent":9}]`
	for response, want := range map[string]string{
		`{` + counts + `}`:                       "\nEMAIL in the last 24 h: 6 bounces and 1 complaint among 124 sent jobs.\nFor details: notifyq deliverability -since 24h\n",
		`{` + counts + `,"nextCursor":"c"}`:      "\nEMAIL in the last 24 h: 6 bounces and 1 complaint among 124 sent jobs.\nOnly the newest jobs were counted. For all: notifyq deliverability -since 24h\n",
		`{"items":[{"channel":"SMS","sent":9}]}`: "",
	} {
		api := newFake(t, map[string]string{
			"GET /status":         healthy,
			"GET /workers":        `{"status":403,"code":"tenant_key"}`,
			"GET /deliverability": response,
		})
		require.Equal(t, "OK: no problems found.\n"+want, api.run(t, "status").out)
	}
}
