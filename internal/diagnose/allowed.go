package diagnose

import (
	"slices"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/policy/allowlist"
	"github.com/notifyq/notifyq/internal/store"
)

// refusalProblems counts every recent refusal, even if the other job of its pair was sent.
func (s *snapshot) refusalProblems() []Problem {
	var problems []Problem
	for _, f := range s.failures {
		if !f.NotAllowed {
			continue
		}

		i := slices.IndexFunc(problems, func(p Problem) bool { return p.Channel == f.Channel })
		if i < 0 {
			i = len(problems)
			problems = append(problems, Problem{
				Code:    ProblemNotAllowed,
				Level:   LevelWarning,
				Channel: f.Channel,
				JobID:   f.ID,
				Advice:  Advice{Do: "If they should be sent, extend the workers' list and redrive them."},
			})
		}

		p := &problems[i]
		p.Count++
		p.Since = earliest(p.Since, f.EndedAt)
		p.Text = "The list of allowed recipients refused " + count(p.Count, f.Channel+" job") + " in the last hour."
	}

	return problems
}

// webhooksHeld reports whether a worker has the general list, and no worker without it can send tenants' webhooks.
func (s *snapshot) webhooksHeld() bool {
	hasList := func(v registration.Setting) bool { return v.Key == allowlist.Key && len(v.Fingerprints) > 0 }
	hasKeys := func(v registration.Setting) bool { return v.Rule == registration.Keyring && len(v.Fingerprints) > 0 }

	held := false
	for _, p := range s.processes {
		if slices.ContainsFunc(p.Settings, hasList) {
			held = true
		} else if p.Role == store.RoleWorker && slices.ContainsFunc(p.Settings, hasKeys) {
			return false
		}
	}
	return held
}

func describeNotAllowed(s *jobState) Cause {
	c := Cause{
		Text:   s.afterRedrive() + "The worker's list of allowed recipients refused the job at " + formatTime(s.Job.FinishedAt) + ".",
		Advice: s.redrive("If the job should be sent, have its recipients added to the list, and redrive it."),
	}

	if s.inDoubt() {
		c.Text += " An earlier attempt may have sent it."
	}
	return c
}
