package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestAChangeNeedsAReason(t *testing.T) {
	t.Parallel()
	responses := map[string]string{"POST /channels/SMS/pause": `{"channel":"SMS","paused":true}`}
	api := newFake(t, responses)
	require.Equal(t, exitUsage, api.run(t, "pause", "SMS").code)
	require.Equal(t, exitUsage, api.interactive(t, "\n", "pause", "SMS").code, "an empty reason is rejected")
	require.Empty(t, api.requests())
	got := api.interactive(t, "the provider moves\n", "pause", "SMS")
	require.Equal(t, output{"SMS is paused. To resume: notifyq resume SMS\n", "Reason: ", exitDone}, got)
	require.Equal(t, []string{`POST /channels/SMS/pause {"reason":"the provider moves"}`}, api.requests())
}

func TestRedriveById(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"POST /notifications/" + jobID + "/retry":   aJob(jobID, "PENDING"),
		"POST /notifications/" + otherID + "/retry": `{"status":409,"code":"not_redrivable","detail":"Only a failed one.","currentStatus":"SENT"}`,
	})
	require.Equal(t, exitDone, api.run(t, "redrive", jobID, "-reason", "x").code)
	require.Equal(t, exitForbidden, api.run(t, "redrive", otherID, "-reason", "x").code)
	require.Equal(t, exitNotFound, api.run(t, "redrive", uuid.NewString(), "-reason", "x").code)
	got := api.run(t, "redrive", otherID, jobID, "-reason", "x")
	require.Equal(t, exitRemain, got.code)
	require.Contains(t, got.out, jobID+" is PENDING again", "one failure does not stop the rest")
	require.Contains(t, got.err, otherID+": the job is SENT")
	received := api.requests()
	got = api.interactive(t, "", "redrive", "ann lee@example.com")
	require.Equal(t, output{"", "notifyq redrive: ann lee@example.com is not a job ID. To find the ID: notifyq explain 'ann lee@example.com'\nTry notifyq redrive -help.\n", exitUsage}, got)
	require.Contains(t, api.run(t, "redrive", "-dry-run", jobID).err, "not with job IDs")
	require.Equal(t, received, api.requests())
}

const counted = `{"id":null,"state":"counted","total":1204,"done":0}`

func redriveState(state, done string) string {
	return `{"id":"r1","state":"` + state + `","total":1204,"done":` + done + `}`
}

func TestBulkRedriveCountsConfirmsAndFollows(t *testing.T) {
	t.Parallel()
	args := []string{"redrive", "-status", "FAILED", "-channel", "SMS", "-since", "2h", "-error", "550 no", "-per-second", "20"}
	api := newFake(t, map[string]string{"POST /redrives": counted, "GET /redrives/r1": redriveState("running", "600")})
	require.Equal(t, "1,204 FAILED jobs would be redriven.\n", api.run(t, append(args, "-dry-run")...).out)
	const body = `{"status":"FAILED","channel":"SMS","since":"2026-01-02T01:26:00Z","error":"550 no","perSecond":20`
	require.Equal(t, []string{"POST /redrives " + body + `,"dryRun":true}`}, api.requests())

	got := api.interactive(t, "x\nn\n", args...)
	require.Equal(t, exitFailed, got.code)
	require.Contains(t, got.err, "Redrive 1,204 FAILED jobs? [y/N] ")
	require.Equal(t, exitUsage, api.run(t, append(args, "-reason", "x")...).code, "no terminal to confirm on")
	require.Len(t, api.requests(), 3, "all have only counted")

	api.then("POST /redrives", `{"status":503,"code":"x","detail":"The database is unavailable"}`).then("POST /redrives", counted)
	got = api.run(t, append(args, "-reason", "x", "-yes")...)
	require.Equal(t, exitFailed, got.code)
	require.Contains(t, got.err, "The database is unavailable. The redrive may still have started: see notifyq redrives")

	api.then("POST /redrives", redriveState("running", "0")).then("GET /redrives/r1", `{"status":503,"code":"x"}`).then("GET /redrives/r1", redriveState("done", "1204"))
	got = api.interactive(t, "the provider is back\ny\n", args...)
	require.Equal(t, exitDone, got.code, got.err)
	require.Contains(t, got.out, "Redrive r1 (running): 600 of 1,204")
	require.True(t, strings.HasSuffix(got.out, "Redrive r1 (done): 1,204 of 1,204 jobs requeued\n"), got.out)
	require.Contains(t, api.requests(), "POST /redrives "+body+`,"reason":"the provider is back"}`)
}

func TestEmptyRedriveSuggestsOtherStatus(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"redrive -dry-run -error x", "redrive -error x"} {
		api := newFake(t, map[string]string{"POST /redrives": `{"state":"counted","total":0}`})
		api.then("POST /redrives", `{"state":"counted","total":39}`)
		got := api.run(t, strings.Fields(args)...)
		require.Equal(t, exitDone, got.code, got.err)
		require.Contains(t, got.err, "With -status FAILED, the filters match 39 FAILED jobs.\n")
		require.Equal(t, `POST /redrives {"status":"FAILED","error":"x","dryRun":true}`, api.requests()[1])
	}
}

func TestRedrivesShowsActorAndProgress(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /redrives": `{"items":[{"id":"r1","state":"running","total":40,"done":18,"startedAt":"2026-01-02T03:20:00Z","startedBy":"bob","reason":"x"}]}`})
	got := api.run(t, "redrives")
	require.Equal(t, "ID  STATE    REQUEUED  TOTAL  STARTED    BY   REASON\nr1  running  18        40     6 min ago  bob  x\n", got.out)
	require.Contains(t, got.err, "Requeued jobs may fail again")
}

// The API redrives only as many events as fit in one request.
func TestEnableRedrivesAllParkedEvents(t *testing.T) {
	t.Parallel()
	const route = "POST /webhook-endpoints/a shop/enable"
	api := newFake(t, map[string]string{route: `{"name":"a shop","retried":10000,"more":true}`}).then(route, `{"name":"a shop","retried":5,"more":false}`)
	require.Equal(t, exitUsage, api.run(t, "enable", "a shop").code, "without a reason")
	require.Equal(t, output{"a shop is enabled. 10,005 events redriven.\n", "", exitDone}, api.run(t, "enable", "a shop", "-reason", "x"))
	require.Equal(t, []string{route + ` {"reason":"x"}`, route + ` {"reason":"x"}`}, api.requests())

	api = newFake(t, map[string]string{route: `{"name":"a shop","retried":10000,"more":true}`}).then(route, `{"status":503,"code":"x","detail":"The database is unavailable."}`)
	got := api.run(t, "enable", "a shop", "-reason", "x")
	require.Equal(t, exitRemain, got.code)
	require.Contains(t, got.err, "The database is unavailable. 10,000 events redriven so far; run the same command to continue")
	got = api.run(t, "enable", "nobody", "-reason", "x")
	require.Equal(t, exitNotFound, got.code)
	require.Contains(t, got.err, "unknown webhook endpoint nobody: see notifyq webhooks")
}

func TestInterruptedRedriveShowsHowToContinue(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /redrives/r1": redriveState("running", "600")})
	ctx, stop := context.WithCancel(t.Context())
	stop()
	s, out := api.session(t)
	err := s.followRedrive(ctx, &redrive{ID: "r1", State: "running", Total: 1204, Done: 600}, nil)
	require.Equal(t, exitRemain, exitCodeOf(err))
	require.EqualError(t, err, "the redrive continues on the server (600 of 1,204 so far). To follow it: notifyq redrives follow r1. To stop it: notifyq redrives cancel r1")
	require.Empty(t, out.String())
	api.then("GET /redrives/r1", redriveState("paused", "700"))
	got := api.run(t, "redrives", "follow", "r1")
	require.Equal(t, exitRemain, got.code)
	require.Contains(t, got.err, "To continue: notifyq redrives resume r1")
	api = newFake(t, map[string]string{"GET /redrives/r1": `{"id":"r1","state":"failed","failure":"a job can't be changed","total":1000,"more":true,"done":7}`})
	got = api.run(t, "redrives", "follow", "r1")
	require.Equal(t, "Redrive r1 (failed): 7 of more than 1,000 jobs requeued\n", got.out)
	require.Contains(t, got.err, "the redrive failed: a job can't be changed. To continue: notifyq redrives resume r1")
}
