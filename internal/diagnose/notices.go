package diagnose

import (
	"fmt"
	"slices"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const maxNoticeProblems = 20 // for each code

// noticeProblems reports the requests of the SQL function notify_json.
func (s *snapshot) noticeProblems() []notifyqtype.Problem {
	var problems []notifyqtype.Problem
	counts := map[notifyqtype.ProblemCode]int{}
	for _, group := range maskNoticeErrors(s.notices) {
		problem, found := s.noticeProblem(group)
		if !found || counts[problem.Code] == maxNoticeProblems {
			continue
		}

		counts[problem.Code]++
		problems = append(problems, problem)
	}
	return problems
}

// maskNoticeErrors masks the errors like those of jobs, and merges the groups that then agree. It keeps the oldest first.
func maskNoticeErrors(groups []store.NoticeGroup) []store.NoticeGroup {
	var merged []store.NoticeGroup
	for _, group := range groups {
		group.Error = errorkind.Of(group.Error)
		i := slices.IndexFunc(merged, func(g store.NoticeGroup) bool {
			return g.Outcome == group.Outcome && g.Tenant == group.Tenant && g.Category == group.Category && g.Error == group.Error
		})
		if i < 0 {
			merged = append(merged, group)
			continue
		}

		merged[i].Count += group.Count
		merged[i].Failures = max(merged[i].Failures, group.Failures)
		merged[i].Overdue = max(merged[i].Overdue, group.Overdue)
	}
	return merged
}

func (s *snapshot) noticeProblem(group store.NoticeGroup) (notifyqtype.Problem, bool) {
	problem := notifyqtype.Problem{
		Level:    notifyqtype.HealthWarning,
		Since:    s.now.Add(-group.Age),
		Count:    group.Count,
		Tenant:   group.Tenant,
		Category: group.Category,
		Error:    group.Error,
	}

	subject := countNoun(group.Count, "notice") + " from SQL in the category " + group.Category
	if s.tenant == nil && group.Tenant != "" {
		subject += " of tenant " + group.Tenant
	}

	switch {
	case group.Outcome == store.NoticeRefused:
		problem.Code = notifyqtype.ProblemNoticesRefused
		problem.Text = "Workers refused " + subject + `: "` + group.Error + `".`
		problem.Do = "If the requests are wrong, run this command with discard instead of retry. Otherwise, correct the cause and retry them."
		problem.Command = s.retryRequestsCommand(group)
	case group.Outcome == store.NoticeUnreached:
		problem.Code = notifyqtype.ProblemNoticesUnreached
		problem.Text = subject + ` missed users: "` + group.Error + `".`
		problem.Do = "Check that the requests name the right tenant, and that their users are stored with addresses or are in newUsers."
	case group.Age >= s.LagWarning, group.Failures >= repeatedFailures:
		problem.Code = notifyqtype.ProblemNoticesWaiting
		problem.Text, problem.Do = s.describeWaitingNotices(group, subject)
		if group.Overdue >= s.LagCritical { // a postponed request is not overdue
			problem.Level = notifyqtype.HealthCritical
		}
	default:
		return notifyqtype.Problem{}, false
	}

	return problem, true
}

func (s *snapshot) retryRequestsCommand(group store.NoticeGroup) string {
	if s.tenant != nil && group.Tenant == "" { // a tenant's key cannot use -no-tenant
		return requestsCommand("retry", nil, group.Category, "")
	}
	return requestsCommand("retry", &group.Tenant, group.Category, "")
}

func (s *snapshot) describeWaitingNotices(group store.NoticeGroup, subject string) (text, do string) {
	text = "No worker has applied " + subject + "."
	lastError := ` Last error: "` + group.Error + `".`

	switch {
	case s.lacksNoticeWorker():
		text += " No running worker applies such notices. Jobs to the addresses of their sign-ups may wait too."
		return text, "Start a worker of this release that has users and a provider. Set USERS=true, or call Attach of package users."
	case group.Failures > 0:
		text += fmt.Sprintf(" One has failed %s.", countNoun(group.Failures, "time")) + lastError
		return text, "Look for notice.request_failed in the workers' logs. Ten failures refuse a request."
	case group.Error != "":
		return text + lastError, "Correct that cause. Workers try again within five minutes, and refuse a request after seven days. " +
			"If the notices are no longer wanted, run notifyq requests stop with their -category."
	}

	return text, "Check for a backlog, or for users.task_failed in the workers' logs."
}

// lacksNoticeWorker is false for a tenant, whose snapshot has no processes.
func (s *snapshot) lacksNoticeWorker() bool {
	if s.tenant != nil || !s.workersKnown() {
		return false
	}

	return !slices.ContainsFunc(s.processes, func(p store.Process) bool {
		return slices.ContainsFunc(p.Settings, func(setting registration.Setting) bool { return setting.Key == registration.NoticesKey })
	})
}
