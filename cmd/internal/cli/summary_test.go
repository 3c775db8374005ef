package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

const searchRoute = "POST /notifications/search"

// noticeJob returns a job of the notice "launch". Its ID is also its user's.
func noticeJob(id, status string, members ...string) string {
	return aJob(id, status, append([]string{fmt.Sprintf(`"idempotencyKey":"launch/notice:%s/0","user":%[1]q,"channel":"EMAIL"`, id)}, members...)...)
}

func sentJobs(from, to int) (jobs []string) {
	for i := from; i < to; i++ {
		jobs = append(jobs, noticeJob(fmt.Sprint("s", i), "SENT"))
	}
	return jobs
}

// noticeAPI answers the two searches by which the CLI finds a notice.
func noticeAPI(t *testing.T, jobs ...string) *fake {
	return newFake(t, nil).then(searchRoute, page(jobs...)).then(searchRoute, page(jobs...))
}

func (f *fake) waits(id, job, code string) {
	f.then("GET /notifications/"+id+"/explain", `{"job":`+job+`,"causes":[{"code":"`+code+`","text":"It waits."}]}`)
}

func TestExplainSummarizesANotice(t *testing.T) {
	t.Parallel()
	paused := noticeJob("p", "PENDING", `"channel":"SMS"`)
	api := noticeAPI(t, append(sentJobs(0, 2), paused,
		noticeJob("f1", "FAILED", `"lastError":"550 ann@example.com is unknown","fallbackId":"fb"`),
		noticeJob("f2", "FAILED", `"lastError":"550 ben@example.com is unknown"`),
		noticeJob("b", "SENT", `"deliveryState":"bounced"`),
		noticeJob("c", "CANCELLED", `"reason":"suppressed"`),
		noticeJob("i", "CANCELLED", `"reason":"digested","digestId":"d"`),
	)...)
	api.waits("p", paused, "channel_paused")
	api.then("GET /notifications/d", aJob("d", "SENT"))
	api.then("GET /notifications/fb", aJob("fb", "SENT", `"fallbackFor":"f1","user":"f1"`))
	require.Equal(t, output{out: `The notice launch has 9 jobs for 8 users.

CHANNEL       OUTCOME         JOBS  REASON
EMAIL         SENT            2
EMAIL         IN_DIGEST       1     Its digest is SENT
EMAIL         CANCELLED       1     The address is suppressed
EMAIL         SENT (bounced)  1
EMAIL         FAILED          2     550 * is unknown
SMS           PENDING         1     Channel paused
SMS fallback  SENT            1

To see one job:
  EMAIL FAILED          notifyq explain f1
  EMAIL SENT (bounced)  notifyq explain b
  SMS PENDING           notifyq explain p
Inbox items and skipped channels have no job, and are not counted. To see them for one user: notifyq explain USER
`}, api.run(t, "explain", "launch"))
}

func TestExplainOfANoticeKeepsItsJSON(t *testing.T) {
	t.Parallel()
	api := noticeAPI(t, sentJobs(0, 2)...)
	api.waits("s0", noticeJob("s0", "SENT"), "sent")
	require.Regexp(t, `^\{"job":\{"id":"s0".*"causes":\[.*\]\}\n$`, api.run(t, "explain", "launch", "-o", "json").out)
}

func TestExplainSaysWhenANoticeMayHaveMoreJobs(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	unrelated := strings.Replace(page(aJob("x", "SENT")), `"nextCursor":null`, `"nextCursor":"more"`, 1)
	unrelated = strings.Replace(unrelated, "[", "["+strings.Repeat(aJob("x", "SENT")+",", maxPage-1), 1)
	for later, want := range map[string]string{
		page(sentJobs(70, 75)...): `^The notice launch has 75 jobs for 75 users\.\n\n`,
		unrelated:                 `^The notice launch has at least 70 jobs for 70 users\.\nThe counts may be too low`,
	} {
		api := noticeAPI(t, sentJobs(0, maxByPrefix)...).then(searchRoute, page(sentJobs(0, 70)...)).then(searchRoute, later)
		require.Regexp(t, want, api.run(t, "explain", "launch").out)
	}
}

func TestExplainSaysWhichReasonsItDidNotRead(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	var jobs []string
	api := newFake(t, nil)
	for i := range 130 {
		id := fmt.Sprint("p", i)
		jobs = append(jobs, noticeJob(id, "PENDING"))
		api.waits(id, jobs[i], "quiet_hours")
	}
	api.then(searchRoute, page(jobs[:maxByPrefix]...)).then(searchRoute, page(jobs[:maxByPrefix]...)).then(searchRoute, page(jobs...))
	require.Regexp(t, `PENDING +100 +Quiet hours\nEMAIL +PENDING +30 +Not looked up`, api.run(t, "explain", "launch").out)
}

func TestDigestItemsAmongOtherMatchesDoNotLookCancelled(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"explain", "show"} {
		api := explained(t, aJob(jobID, "SENT"), `{"code":"sent","text":"It was accepted."}`)
		api.then("GET /notifications/"+jobID+"/attempts", `{"items":[]}`)
		api.then(searchRoute, page(aJob(jobID, "SENT"), aJob(otherID, "CANCELLED", `"reason":"digested","digestId":"`+jobID+`"`)))
		out := api.run(t, command, "ann@example.com").out
		require.Contains(t, out, "IN_DIGEST")
		require.NotContains(t, out, "CANCELLED")
		require.NotContains(t, out, "unsent")
	}
}

func TestExplainPointsToAnItemWhoseDigestFailed(t *testing.T) {
	t.Parallel()
	api := noticeAPI(t, noticeJob("a", "CANCELLED", `"digestId":"sent"`), noticeJob("b", "CANCELLED", `"digestId":"failed"`))
	api.then("GET /notifications/sent", aJob("sent", "SENT")).then("GET /notifications/failed", aJob("failed", "FAILED"))
	require.Contains(t, api.run(t, "explain", "launch").out, "To see one job:\n  EMAIL digest FAILED  notifyq explain b\nInbox")
}
