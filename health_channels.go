package notifyq

import (
	"cmp"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/store"
)

// channelProblems lists the channels with the largest backlog first.
func (s *snapshot) channelProblems() (all []Problem) {
	for _, c := range slices.SortedStableFunc(slices.Values(s.channels), func(a, b ChannelState) int { return cmp.Compare(b.Due, a.Due) }) {
		p, found := s.channelProblem(&c)
		held := s.holdProblems(c.Channel, p.Code == ProblemCircuitOpen)
		// A hold that is already reported explains the lag of held jobs.
		if found && (p.Code != ProblemJobsHeld || !slices.ContainsFunc(held, func(h Problem) bool { return h.Code == p.Code })) {
			all = append(all, p)
		}
		all = append(all, held...)
	}
	return all
}

// channelProblem returns the problem that must be resolved first. For example, lag is expected on a paused channel.
func (s *snapshot) channelProblem(c *ChannelState) (p Problem, found bool) {
	name := string(c.Channel)
	serving, open := channelWorkers(c.Channel, s.workers)
	p = Problem{Level: HealthWarning, Channel: c.Channel, Count: c.Due, Since: s.now.Add(-c.Lag)}
	switch {
	case !c.PausedAt.IsZero():
		p.Code, p.Since, p.Text = ProblemChannelPaused, c.PausedAt, pausedText(c)
		p.Do, p.Command = "Resume the channel when the pause is no longer needed.", shell.Join("notifyq", "resume", name)
	case serving == 0 && c.Due > 0 && s.workersKnown():
		p.Code, p.Level = ProblemNoWorker, HealthCritical
		p.Text, p.Do = "No running worker is registered for "+name+".", "Start a worker with a provider for this channel."
	case s.tenant == nil && (!c.DoubtedAt.IsZero() || serving > 0 && len(open) == serving):
		p.Code, p.Since = ProblemCircuitOpen, c.DoubtedAt
		p.Text = "The " + name + " provider is failing. Its circuit is open, so only probes are sent."
		p.Do = "Check your provider credentials and account, then the provider's status page."
		for _, circuit := range open {
			p.JobID = cmp.Or(p.JobID, circuit.Job)
		}
	case c.ReadyLag >= s.LagWarning:
		p.Code, p.Level, p.Since = ProblemChannelLagging, s.lagLevel(c.ReadyLag), s.now.Add(-c.ReadyLag)
		p.Text, p.Do = name+" is lagging.", "Check for busy workers or a slow provider."
	case c.Lag >= s.LagWarning:
		p.Code, p.Text = ProblemJobsHeld, "Throttling or a failing recipient is delaying some "+name+" jobs."
		p.Do = "Check the channel's holds."
	default:
		return Problem{}, false
	}
	p.Text += dueText(c.Due)
	return p, true
}

func (s *snapshot) lagLevel(lag time.Duration) HealthLevel {
	if lag >= s.LagCritical {
		return HealthCritical
	}
	return HealthWarning
}

func pausedText(c *ChannelState) string {
	text := string(c.Channel) + " was paused"
	if c.PausedBy != "" {
		text += " by " + c.PausedBy
	}
	if c.PausedFor != "" {
		text += `: "` + c.PausedFor + `"`
	}
	return text + "."
}

func dueText(due int) string {
	switch {
	case due == 0:
		return ""
	case due == 1:
		return " 1 job is due."
	case due > store.AheadCap:
		return " More than 10,000 jobs are due."
	default:
		return " " + count(due, "job") + " are due."
	}
}

// holdProblems returns one problem for each group of a channel's open circuits with the same kind of scope and cause.
// Lowered rates and failing recipients are routine.
func (s *snapshot) holdProblems(channel Channel, circuitReported bool) (all []Problem) {
	var firsts []Hold
	for i := range s.holds {
		h := holdFromRow(&s.holds[i])
		switch {
		case h.Channel != channel, !h.CircuitOpen, h.Scope == ScopeRecipient, circuitReported && h.Tenant == "" && h.Destination == "":
			continue
		case s.tenant == nil:
		case h.FailedOver:
			continue
		case h.Scope == ScopeProvider: // the cause and the job may come from other tenants
			h = Hold{Channel: channel, Scope: h.Scope, CircuitOpen: true, Since: h.Since}
		case h.AllTenants, h.Tenant != *s.tenant:
			continue
		}
		if group := slices.IndexFunc(firsts, h.resembles); group >= 0 {
			all[group].Count++
			continue
		}
		firsts = append(firsts, h)
		all = append(all, Problem{
			Code: ProblemJobsHeld, Level: HealthWarning, Channel: channel, Tenant: h.Tenant, JobID: h.JobID, Since: h.Since, Count: 1,
			Text: h.summary() + ".", Do: "Check the last error. Delivery resumes when a probe succeeds.",
		})
	}
	for i := range all {
		if firsts[i].FailedOver {
			all[i].Code, all[i].Do = ProblemFailedOver, "Check the provider's credentials and status page. It is used again when a probe succeeds."
		}
		if others := all[i].Count - 1; others > 0 {
			all[i].Text += " The same applies to " + count(others, "other "+string(firsts[i].Scope)) + "."
		}
	}
	return all
}

func (h Hold) resembles(other Hold) bool {
	return h.Scope == other.Scope && h.Cause == other.Cause && h.Provider == other.Provider && h.FailedOver == other.FailedOver
}
