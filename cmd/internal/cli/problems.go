package cli

import (
	"slices"
	"strings"
	"time"
)

// maxListed limits the failure groups that status and check print.
const maxListed = 3

// health is the response of GET /status.
type health struct {
	Problems  []problem
	Unchecked []string
	Channels  []channelState
}

type problem struct {
	Code, Text, Do, Command, Channel, JobID string
	Level                                   level
	Count                                   int
	Since                                   time.Time
}

// failedJobs returns the size of all reported failure groups.
func (h *health) failedJobs() (n int) {
	for _, p := range h.Problems {
		if p.Code == "jobs_failed" {
			n += p.Count
		}
	}
	return n
}

// listed returns the problems to print, and the number of failure groups that it omits.
func (h *health) listed() (problems []problem, omitted int) {
	groups := 0
	for _, p := range h.Problems {
		if p.Code == "jobs_failed" {
			if groups++; groups > maxListed {
				continue
			}
		}
		problems = append(problems, p)
	}
	return problems, len(h.Problems) - len(problems)
}

func (s *screen) printProblems(h *health, recent []redrive) {
	problems, omitted := h.listed()
	if len(problems) == 0 {
		s.headline(green, "OK", ": no problems found.")
	}
	for _, p := range problems {
		s.headline(p.Level.colour(), p.Level.String(), ": "+s.describe(&p)+".")
		if p.Code == "jobs_failed" && slices.ContainsFunc(recent, func(r redrive) bool { return r.Channel == "" || r.Channel == p.Channel }) {
			s.println("  These may be redriven jobs failing again; see REDRIVE below.")
		}
		if p.JobID != "" {
			s.println("  For an example: notifyq explain " + p.JobID)
		}
		s.println("  " + withCommand(p.Do, p.Command))
	}
	if omitted > 0 {
		s.println("More failure groups are not shown. To list them: notifyq failures")
	}
}

// describe returns the problem's text and age, without a final period.
func (s *screen) describe(p *problem) string {
	if p.Since.IsZero() {
		return strings.TrimSuffix(p.Text, ".")
	}
	return p.Text + " Since " + s.clock(p.Since)
}

// withCommand appends a command to advice. It adds no final period, so that the command can be pasted.
func withCommand(advice, command string) string {
	if command == "" {
		return advice
	}
	return strings.TrimSuffix(advice, ".") + ": " + command
}
