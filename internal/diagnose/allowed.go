package diagnose

import (
	"slices"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/policy/allowlist"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// refusalProblems counts every recent refusal, even if the other job of its pair was sent.
func (s *snapshot) refusalProblems() []notifyqtype.Problem {
	var problems []notifyqtype.Problem
	for _, failure := range s.failures {
		if !failure.NotAllowed {
			continue
		}

		i := slices.IndexFunc(problems, func(problem notifyqtype.Problem) bool { return string(problem.Channel) == failure.Channel })
		if i < 0 {
			i = len(problems)
			problems = append(problems, notifyqtype.Problem{
				Code:    notifyqtype.ProblemNotAllowed,
				Level:   notifyqtype.HealthWarning,
				Channel: notifyqtype.Channel(failure.Channel),
				JobID:   failure.ID,
				Do:      "If they should be sent, extend the workers' list and redrive them.",
			})
		}

		problem := &problems[i]
		problem.Count++
		problem.Since = earliest(problem.Since, failure.EndedAt)
		problem.Text = "The list of allowed recipients refused " + countNoun(problem.Count, failure.Channel+" job") + " in the last hour."
	}

	return problems
}

func hasAllowlist(p store.Process) bool {
	return slices.ContainsFunc(p.Settings, func(v registration.Setting) bool { return v.Key == allowlist.Key && len(v.Fingerprints) > 0 })
}

// webhooksHeld reports whether a worker has the general list, and no worker without it can send tenants' webhooks.
func (s *snapshot) webhooksHeld() bool {
	hasKeys := func(v registration.Setting) bool { return v.Rule == registration.Keyring && len(v.Fingerprints) > 0 }

	held := false
	for _, p := range s.processes {
		if hasAllowlist(p) {
			held = true
		} else if p.Role == store.RoleWorker && slices.ContainsFunc(p.Settings, hasKeys) {
			return false
		}
	}
	return held
}

func describeNotAllowed(state *jobState) notifyqtype.Cause {
	cause := newCause(
		state.redrivePrefix()+"The worker's list of allowed recipients refused the job at "+formatTime(state.Job.FinishedAt)+".",
		state.redriveAdvice("If the job should be sent, have its recipients added to the list, and redrive it."),
	)

	if state.inDoubt() {
		cause.Text += " An earlier attempt may have sent it."
	}
	return cause
}
