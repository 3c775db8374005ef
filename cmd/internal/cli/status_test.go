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

func TestStatusTellsTheWorstFirst(t *testing.T) {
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
	require.Equal(t, `CRITICAL: No known worker serves PUSH. 3 jobs are due, the oldest for 30 s. Start one that has a provider for it
WARNING: The provider of CHAT fails since 03:20 (6 min ago) and is left alone, next try in 10 s. More than 10,000 jobs are due, the oldest for 11 min. See what it answers: notifyq explain j3
WARNING: EMAIL is late. 5 jobs are due, the oldest for 61 s. See whether its workers are busy, or its provider is slow
WARNING: SMS is paused since 03:14 (12 min ago) by ann: "the provider moves". When that is over: notifyq resume SMS
WARNING: 1,200 jobs of EMAIL FAILED, the latest 60 s ago: "550 no". One of them: notifyq explain j1
WARNING: The receiver of events default is disabled since 03:00 (26 min ago): "gone". When it is well: notifyq enable default
WARNING: The receiver of events shop fails since 03:16 (10 min ago), 3 times by now. See what it answers, in its own logs or in webhook.failed
WARNING: Went without a word: 2 workers, w-2 (26 min ago), w-3. Others take over their jobs when the claims run out. See why they died

Jobs, as counted up to 30 s ago: 12,345 PENDING, 0 PROCESSING, 2 DEAD_LETTERED, 0 FAILED, 0 SENT (estimated)
Events: 1,200 to be published, 3 given up, or held for a receiver that is disabled

Told to stop, and not done yet: w-4

CHANNEL  STATE              WORKERS  DUE     OLDEST WAITS
EMAIL    open               2        5       61 s
PUSH     open               0        3       30 s
CHAT     provider in doubt  1        10,001  11 min
SMS      paused             1        0
FAX      open               1        1       1 s
`, got.out)
}

// What a colleague has redriven, and fails again, is no new incident.
func TestStatusNamesTheRedriveThatFailuresMayBeOf(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"GET /channels": `{"items":[]}`, "GET /workers": `{"items":[{"name":"w-1","alive":true}]}`, "GET /webhook-endpoints": `{"items":[]}`,
		"GET /failures": `{"items":[{"status":"FAILED","channel":"EMAIL","error":"550 no","count":40,"latestAt":"2026-01-02T03:25:57Z","jobId":"j1"},
			{"status":"FAILED","channel":"SMS","error":"21211","count":2,"latestAt":"2026-01-02T03:25:57Z","jobId":"j2"}]}`,
		"GET /redrives": `{"items":[{"id":"r1","state":"running","status":"FAILED","channel":"EMAIL","total":40,"done":5,"startedAt":"2026-01-02T03:21:00Z","startedBy":"bob","reason":"the mailbox is back"},
			{"id":"r0","state":"done","status":"FAILED","total":7,"done":7,"startedAt":"2026-01-01T03:21:00Z","endedAt":"2026-01-01T03:22:00Z"}]}`,
	})
	require.Equal(t, `WARNING: 40 jobs of EMAIL FAILED, the latest 3 s ago: "550 no". They may be old ones that fail again, see REDRIVE below. One of them: notifyq explain j1
WARNING: 2 jobs of SMS FAILED, the latest 3 s ago: "21211". One of them: notifyq explain j2
REDRIVE running: begun at 03:21 (5 min ago) by bob: "the mailbox is back". 5 of 40 jobs that were FAILED went back to the queue. Stop it: notifyq redrives cancel r1
`, api.run(t, "status").out)
}

func TestWorkersTellWhoLivesAndWhatTheyServe(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /workers": `{"items":[
		{"name":"mail-1","version":"v1.0.0","channels":["EMAIL","SMS"],"startedAt":"2026-01-02T03:00:00Z","alive":true,"leftAlone":[{"channel":"SMS"}]},
		{"name":"push-1","version":"v1.0.0","channels":["PUSH"],"startedAt":"2026-01-02T03:00:00Z","alive":true,"draining":true},
		{"name":"push-2","version":"v1.0.0","channels":["PUSH"],"startedAt":"2026-01-02T03:00:00Z","alive":false,"goneAt":"2026-01-02T03:20:00Z"}]}`})
	require.Equal(t, `NAME    STATE           CHANNELS   BEGUN       VERSION  LEFT ALONE
mail-1  alive           EMAIL,SMS  26 min ago  v1.0.0   SMS
push-1  told to stop    PUSH       26 min ago  v1.0.0
push-2  gone 6 min ago  PUSH       26 min ago  v1.0.0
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
	require.Equal(t, "OK: nothing is wrong. 1 worker at work.\n", api.run(t, "status").out, "without what the key may not see, and without metrics")
	api = newFake(t, map[string]string{"GET /channels": `{"items":[]}`, "GET /workers": `{"items":[]}`, "GET /webhook-endpoints": `{"items":[]}`})
	require.Equal(t, "CRITICAL: No worker is known to live: nothing is delivered. Start one\n", api.run(t, "status").out)
}
