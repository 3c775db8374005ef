package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const channelsNow = `{"items":[
	{"channel":"EMAIL","paused":false,"workers":2,"due":5,"waitSeconds":61},
	{"channel":"PUSH","paused":false,"workers":0,"due":3,"waitSeconds":30},
	{"channel":"CHAT","paused":false,"workers":1,"due":10001,"waitSeconds":700,"doubtedAt":"2026-01-02T03:20:00Z","nextTryAt":"2026-01-02T03:26:10Z"},
	{"channel":"SMS","paused":true,"pausedAt":"2026-01-02T03:14:00Z","pausedBy":"ann","reason":"the provider moves","workers":1,"due":0,"waitSeconds":0},
	{"channel":"FAX","paused":false,"workers":1,"due":1,"waitSeconds":1}]}`

func TestStatusOrdersProblemsBySeverity(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"GET /channels": channelsNow,
		"GET /workers": `{"items":[{"name":"w-1","alive":true,"leftAlone":[{"channel":"CHAT","jobId":"j3"}]},
			{"name":"w-2","alive":false,"goneAt":"2026-01-02T03:00:00Z"},{"name":"w-3","alive":false,"goneAt":null},
			{"name":"w-4","alive":true,"draining":true}]}`,
		"GET /webhook-endpoints": `{"items":[{"name":"default","disabledAt":"2026-01-02T03:00:00Z","reason":"gone"},
			{"name":"shop","failures":3,"failingSince":"2026-01-02T03:16:00Z"},{"name":"well","failures":2,"failingSince":"2026-01-02T03:16:00Z"}]}`,
		"GET /failures": `{"items":[{"status":"FAILED","channel":"EMAIL","error":"550 no","count":1200,"latestAt":"2026-01-02T03:25:00Z","jobId":"j1"},
			{"status":"FAILED","channel":"EMAIL","error":"551 no","count":1100,"latestAt":"2026-01-01T03:25:00Z","jobId":"j2"}]}`,
		"GET /metrics": `{"jobs":{"pending":12345,"deadLettered":2},"webhooks":{"pending":1200,"givenUp":3},"estimated":true}`,
	})
	got := api.run(t, "status")
	require.Equal(t, exitDone, got.code, got.err)
	require.Equal(t, `CRITICAL: No running worker is registered for PUSH. 3 jobs are due, the oldest for 30 s. Start a worker with a provider for this channel
WARNING: The CHAT provider is failing. Its circuit has been open since 03:20 (6 min ago); the next probe is in 10 s. More than 10,000 jobs are due, the oldest for 11 min. To see the error: notifyq explain j3
WARNING: EMAIL is lagging. 5 jobs are due, the oldest for 61 s. Check for busy workers or a slow provider
WARNING: SMS was paused at 03:14 (12 min ago) by ann: "the provider moves". When the pause is no longer needed: notifyq resume SMS
WARNING: 1,200 FAILED jobs on EMAIL, most recently 60 s ago: "550 no". For an example: notifyq explain j1
WARNING: Webhook endpoint default was disabled at 03:00 (26 min ago): "gone". Once the endpoint has recovered: notifyq enable default
WARNING: Webhook endpoint shop has failed 3 times since 03:16 (10 min ago). Check its logs and the webhook.failed log events
WARNING: 2 workers went offline unexpectedly: w-2 (26 min ago), w-3. Claimed jobs are recovered when their leases expire. Check the worker logs

Jobs (cached for up to 30 s): 12,345 PENDING, 0 PROCESSING, 2 DEAD_LETTERED, 0 FAILED, 0 SENT (estimated)
Events: 1,200 pending, 3 parked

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
		"GET /channels": `{"items":[]}`, "GET /workers": `{"items":[{"name":"w-1","alive":true}]}`, "GET /webhook-endpoints": `{"items":[]}`,
		"GET /failures": `{"items":[{"status":"FAILED","channel":"EMAIL","error":"550 no","count":40,"latestAt":"2026-01-02T03:25:57Z","jobId":"j1"},
			{"status":"FAILED","channel":"SMS","error":"21211","count":2,"latestAt":"2026-01-02T03:25:57Z","jobId":"j2"}]}`,
		"GET /redrives": `{"items":[{"id":"r1","state":"running","status":"FAILED","channel":"EMAIL","total":40,"done":5,"startedAt":"2026-01-02T03:21:00Z","startedBy":"bob","reason":"the mailbox is back"},
			{"id":"r0","state":"done","status":"FAILED","total":7,"done":7,"startedAt":"2026-01-01T03:21:00Z","endedAt":"2026-01-01T03:22:00Z"}]}`,
	})
	require.Equal(t, `WARNING: 40 FAILED jobs on EMAIL, most recently 3 s ago: "550 no". These may be redriven jobs failing again; see REDRIVE below. For an example: notifyq explain j1
WARNING: 2 FAILED jobs on SMS, most recently 3 s ago: "21211". For an example: notifyq explain j2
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

func TestStatusOfAWholeSystemThatWorks(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"GET /channels": `{"items":[]}`, "GET /workers": `{"items":[{"name":"w-1","alive":true}]}`,
		"GET /webhook-endpoints": `{"status":403,"code":"missing_scope","detail":"The API key lacks the scope operate."}`,
	})
	require.Equal(t, "OK: no problems found. 1 worker running.\n", api.run(t, "status").out, "without what the key may not see, and without metrics")
	api = newFake(t, map[string]string{"GET /channels": `{"items":[]}`, "GET /workers": `{"items":[]}`, "GET /webhook-endpoints": `{"items":[]}`})
	require.Equal(t, "CRITICAL: No running workers are registered. Start a worker to deliver jobs\n", api.run(t, "status").out)
}
