package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	jobID   = "01890000-0000-7000-8000-000000000001"
	otherID = "01890000-0000-7000-8000-000000000002"
)

// aJob returns a job object in the API's format.
func aJob(id, status string, members ...string) string {
	all := append([]string{
		fmt.Sprintf(`"id":%q,"status":%q`, id, status),
		`"tenant":"","idempotencyKey":"k","recipient":"ann@example.com","channel":"SMS","priority":"NORMAL","attemptCount":0,"maxAttempts":1000,"expiresAt":null,"createdAt":"2026-01-02T03:00:00Z","scheduledAt":"2026-01-02T03:00:00Z"`,
	}, members...)
	return "{" + strings.Join(all, ",") + "}"
}

func page(jobs ...string) string {
	return `{"items":[` + strings.Join(jobs, ",") + `],"nextCursor":null}`
}

func explained(t *testing.T, job, causes string) *fake {
	return newFake(t, map[string]string{
		"GET /notifications/" + jobID:              job,
		"GET /notifications/" + jobID + "/explain": `{"job":` + job + `,"causes":[` + causes + `]}`,
	})
}

func TestExplainPrintsMainCauseFirst(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ job, cause, want string }{
		{
			aJob(jobID, "PENDING"),
			`{"code":"channel_paused","text":"The SMS channel was paused at 2026-01-02 03:14:00 UTC.","do":"Resume the channel.","command":"notifyq resume SMS","by":"ann","reason":"the provider moves","until":null,"jobId":null}`,
			`PENDING: the SMS channel was paused at 03:14 (12 min ago) by ann: "the provider moves". Resume the channel: notifyq resume SMS`,
		},
		{
			aJob(jobID, "PENDING"),
			`{"code":"channel_paused","text":"The SMS channel was paused at 2026-01-02 03:14:00 UTC.","do":"Resume the channel.","command":"notifyq resume SMS","by":null,"reason":null}`,
			`PENDING: the SMS channel was paused at 03:14 (12 min ago). Resume the channel: notifyq resume SMS`,
		},
		{
			aJob(jobID, "PENDING"),
			`{"code":"channel_paused","text":"The SMS channel was paused at 2026-01-02 03:14:00 UTC.","do":"Contact your notifyq operator."}`,
			`PENDING: the SMS channel was paused at 03:14 (12 min ago). Contact your notifyq operator.`,
		},
		{
			aJob(jobID, "PENDING", `"lastError":"503 unavailable"`),
			`{"code":"provider_left_alone","text":"The SMS provider is failing.","do":"See its last error.","jobId":"` + jobID + `"}`,
			`PENDING: the SMS provider is failing. Last error: "503 unavailable". Check your provider credentials and account, then the provider's status page.`,
		},
		{
			aJob(jobID, "PENDING", `"lastError":"421 try later"`),
			`{"code":"retry","text":"2 of 5 attempts failed. The next one comes at 2026-01-02 03:30:00 UTC.","do":"Read the error.","until":"2026-01-02T03:30:00Z"}`,
			`PENDING: 2 of 5 attempts failed. The next one comes at 03:30 (in 4 min). Last error: "421 try later".`,
		},
		{
			aJob(jobID, "PENDING", `"lastError":"timeout"`),
			`{"code":"retry","text":"1 call got no response at 2026-01-02 03:25:50 UTC.","do":"Send it now.","command":"notifyq send-now x","until":"2026-01-02T03:30:00Z"}`,
			`PENDING: 1 call got no response at 03:25 (10 s ago). Last error: "timeout". Send it now: notifyq send-now x`,
		},
		{
			aJob(jobID, "PENDING", `"lastError":"421 try later"`, `"expiresAt":"2026-01-02T03:30:00Z"`),
			`{"code":"retry","text":"The job expires at 2026-01-02 03:30:00 UTC.","do":"Schedule another.","until":"2026-01-02T03:30:00Z"}`,
			`PENDING: the job expires at 03:30 (in 4 min). Last error: "421 try later". Schedule another.`,
		},
		{
			aJob(jobID, "FAILED", `"lastError":"550 no such user"`),
			`{"code":"failed","text":"The provider permanently rejected the job at 2026-01-01 23:00:00 UTC.","do":"Fix the error and redrive it.","command":"notifyq redrive ` + jobID + `"}`,
			`FAILED: the provider permanently rejected the job at 2026-01-01 23:00 (4 h ago). Last error: "550 no such user". Fix the error and redrive it: notifyq redrive ` + jobID,
		},
		{
			aJob(jobID, "PROCESSING"),
			`{"code":"delivering","text":"A worker claimed the job at 2026-01-02 03:25:50 UTC and is processing it.","do":"If it takes too long, look at that worker's log.","by":"w-3","until":"2026-01-02T03:30:00Z"}`,
			`PROCESSING: a worker claimed the job at 03:25 (10 s ago) and is processing it. Worker: w-3. If it takes too long, look at that worker's log.`,
		},
		{
			aJob(jobID, "SENT", `"providerId":"SM1"`),
			`{"code":"sent","text":"The provider accepted it at 2026-01-02 03:25:50 UTC.","do":"Look it up."}`,
			`SENT: the provider accepted it at 03:25 (10 s ago). Search the provider's logs for SM1`,
		},
		{
			aJob(jobID, "SENT"),
			`{"code":"receiver_disabled","text":"The event is kept.","do":"Enable the endpoint.","command":"notifyq enable a/b","by":"a/b","reason":"410 Gone"}`,
			`SENT: the event is kept. Last error: "410 Gone". Enable the endpoint: notifyq enable a/b`,
		},
		{
			aJob(jobID, "SENT"),
			`{"code":"event_parked","text":"The event can't be sent as it is.","do":"Fix it.","by":"default","reason":"too long"}`,
			`SENT: the event can't be sent as it is. Last error: "too long". Fix it.`,
		},
		{
			aJob(jobID, "PENDING"),
			`{"code":"of_a_later_release","text":"The moon is full.","do":"Wait.","until":"2026-01-02T03:30:00Z"}`,
			`PENDING: the moon is full. Expected to clear at 03:30 (in 4 min). Wait.`,
		},
	} {
		got := explained(t, c.job, c.cause).run(t, "explain", jobID)
		require.Equal(t, exitDone, got.code, got.err)
		require.Equal(t, c.want, got.first())
	}
}

func TestExplainListsOtherCausesWithTheirJobsError(t *testing.T) {
	t.Parallel()
	api := explained(t, aJob(jobID, "PENDING"),
		`{"code":"no_known_worker","text":"No known worker serves the channel SMS.","do":"Start one."},
		 {"code":"provider_left_alone","text":"The SMS provider is failing.","do":"See it.","jobId":"`+otherID+`"}`)
	api.then("GET /notifications/"+otherID, aJob(otherID, "PENDING", `"lastError":"503 unavailable"`))
	got := api.run(t, "explain", jobID)
	lines := strings.Split(got.out, "\n")
	require.Equal(t, "PENDING: no known worker serves the channel SMS. Start one.", lines[0])
	require.Equal(t, `Also: The SMS provider is failing. Last error: "503 unavailable". `+providerAdvice+` See also: notifyq explain `+otherID, lines[1])
	require.Contains(t, got.out, "recipient  ann@example.com")
}

func TestExplainFindsJobByRecipientOrKey(t *testing.T) {
	t.Parallel()
	for _, given := range []string{"ann@example.com", " ann@example.com "} {
		api := explained(t, aJob(jobID, "PENDING"), `{"code":"next","text":"It is due."}`)
		api.then("POST /notifications/search", page(aJob(jobID, "PENDING"), aJob(otherID, "SENT"), aJob(otherID, "SENT")))
		got := api.run(t, "explain", given)
		require.Equal(t, "PENDING: it is due.", got.first(), got.err)
		require.Contains(t, got.out, "This is the latest of 3 matching jobs. To list them: notifyq list -search ann@example.com")
		require.Regexp(t, `SMS +SENT +2\nSMS +PENDING +1 +Waiting for a worker\n`, got.out)
		require.Contains(t, api.requests()[0], `"query":"ann@example.com"`)
	}

	t.Run("the latest came, and another one did not", func(t *testing.T) {
		t.Parallel()
		api := explained(t, aJob(jobID, "SENT"), `{"code":"sent","text":"It was accepted."}`)
		api.then("POST /notifications/search", page(aJob(jobID, "SENT"), aJob(otherID, "PENDING")))
		api.waits(otherID, aJob(otherID, "PENDING"), "quiet_hours")
		require.Regexp(t, `Quiet hours\n\nTo see one job:\n  SMS PENDING  notifyq explain `+otherID+"\n", api.run(t, "explain", "ann@example.com").out)
		api.then("GET /notifications/"+jobID+"/attempts", `{"items":[]}`)
		require.Contains(t, api.run(t, "show", "ann@example.com").out, "Latest unsent job: notifyq explain "+otherID+"\n")
	})
	t.Run("a key that looks like an id", func(t *testing.T) {
		t.Parallel()
		api := explained(t, aJob(jobID, "PENDING"), `{"code":"next","text":"It is due."}`)
		api.then("POST /notifications/search", page(aJob(jobID, "PENDING")))
		require.Equal(t, "PENDING: it is due.", api.run(t, "explain", otherID).first())
	})
	t.Run("nothing", func(t *testing.T) {
		t.Parallel()
		api := newFake(t, map[string]string{"POST /notifications/search": page()})
		got := api.run(t, "explain", "nobody@example.com")
		require.Equal(t, exitNotFound, got.code)
		require.Contains(t, got.err, "NOT FOUND: no job has the recipient, user, idempotency key or provider ID nobody@example.com\n  - Check the spelling. ")
		for _, hint := range []string{"The application may not", "The job may have been deleted", "Your API key"} {
			require.Contains(t, got.err, "\n  - "+hint, "a line each")
		}
		require.Contains(t, api.run(t, "explain", jobID).err, "no job has the ID, recipient, user, idempotency key or provider ID "+jobID)
	})
}

func TestSearchTriesOtherSpellings(t *testing.T) {
	t.Parallel()
	search := "POST /notifications/search"
	for _, command := range []string{"explain", "show"} {
		api := explained(t, aJob(jobID, "PENDING"), `{"code":"next","text":"It is due."}`)
		api.then("GET /notifications/"+jobID+"/attempts", `{"items":[]}`)
		api.then(search, page(aJob(jobID, "PENDING")))
		got := api.run(t, command, "Ann@Example.com")
		require.Equal(t, exitDone, got.code, got.err)
		require.Equal(t, "The latest job for Ann@Example.com is addressed to ann@example.com.", strings.Split(got.out, "\n")[1])
		require.Contains(t, api.requests()[0], `"query":"Ann@Example.com"`)
	}
	api := newFake(t, nil).then(search, page(aJob(jobID, "PENDING")))
	got := api.run(t, "list", "-recipient", "Ann@Example.com")
	require.Regexp(t, jobID+".* k\n", got.out, "with its idempotency key")
	require.Contains(t, api.requests()[0], `"query":"Ann@Example.com"`)
}

func TestArgumentWithSpacesNeedsQuotes(t *testing.T) {
	t.Parallel()
	got := newFake(t, nil).run(t, "explain", "Ann", "Lee,", "4", "Main", "Street")
	require.Equal(t, exitUsage, got.code)
	require.Contains(t, got.err, "Quote a value that contains spaces: 'Ann Lee, 4 Main Street'\n")
}

func TestShowHasJobAndAttempts(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{
		"GET /notifications/" + jobID: aJob(jobID, "FAILED", `"lastError":"550 no","failedAt":"2026-01-02T03:20:00Z"`),
		"GET /notifications/" + jobID + "/attempts": `{"items":[{"redriveCount":0,"number":1,"startedAt":"2026-01-02T03:19:58Z","endedAt":"2026-01-02T03:20:00Z",
			"class":"permanent","error":"550 no","worker":"w-1"}]}`,
	})
	got := api.run(t, "show", jobID)
	require.Equal(t, "FAILED", got.first())
	require.Regexp(t, `finished +2026-01-02 03:20:00 \+00:00 \(6 min ago\)`, got.out)
	require.Regexp(t, `1 +6 min ago +2.0 s +permanent +550 no +w-1\n`, got.out)
	require.Contains(t, api.run(t, "show", jobID, "-o", "json").out, `"failedAt":"2026-01-02T03:20:00Z","attempts":[{"redriveCount":0,`)
}
