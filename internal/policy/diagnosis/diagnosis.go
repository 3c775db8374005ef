// Package diagnosis holds the health rules: it turns a snapshot of the queue into a list of problems. It does no I/O
// and leaves the wording to its callers, the CLI and the console, except for the description of a hold.
package diagnosis

import (
	"cmp"
	"slices"
	"time"
)

// Level is the severity of a problem.
type Level int

// The values are also the exit codes of `notifyq check`.
const (
	OK Level = iota
	Warning
	Critical
)

// Kind identifies the rule that found a problem.
type Kind int

// The comments name the Snapshot field that Problem.Index refers to.
const (
	NoWorkers        Kind = iota // none
	ChannelPaused                // Channels
	ChannelUnserved              // Channels
	CircuitOpen                  // Channels
	ChannelLagging               // Channels
	ScopeHeld                    // Holds
	RecentFailures               // Failures
	EndpointDisabled             // Endpoints
	EndpointFailing              // Endpoints
	WorkersOffline               // none
)

// Problem is a condition that needs an operator's attention.
type Problem struct {
	Kind   Kind
	Level  Level
	Index  int    // position of the affected item in the snapshot
	JobID  string // for CircuitOpen, a job whose last error shows the failure; may be empty
	Others int    // for ScopeHeld, the number of similar holds
}

// Rules holds the configurable thresholds and levels. A level of OK suppresses the problem.
type Rules struct {
	LagWarning, LagCritical       time.Duration
	Paused, Unserved, CircuitOpen Level
}

// DefaultRules uses the thresholds of the NotifyqQueueLag and NotifyqQueueStuck alerts.
func DefaultRules() Rules {
	return Rules{LagWarning: time.Minute, LagCritical: 10 * time.Minute, Paused: Warning, Unserved: Critical, CircuitOpen: Warning}
}

const (
	failureWindow    = time.Hour
	endpointFailures = 3 // the threshold of the NotifyqEventsFailing alert
)

// Problems returns the problems in s, most severe first. Within a level, channels come first, largest backlog first.
func (r Rules) Problems(s *Snapshot) []Problem {
	var all []Problem
	if s.WorkersKnown && !slices.ContainsFunc(s.Workers, func(w Worker) bool { return w.Alive }) {
		all = append(all, Problem{Kind: NoWorkers, Level: Critical})
	}
	all = append(all, r.ChannelProblems(s)...)
	all = append(all, r.holdProblems(s, all)...)
	for i, f := range s.Failures {
		if s.Now.Sub(f.LatestAt) < failureWindow {
			all = append(all, Problem{Kind: RecentFailures, Level: Warning, Index: i})
		}
	}
	for i, e := range s.Endpoints {
		switch {
		case e.Disabled:
			all = append(all, Problem{Kind: EndpointDisabled, Level: Warning, Index: i})
		case e.Failures >= endpointFailures:
			all = append(all, Problem{Kind: EndpointFailing, Level: Warning, Index: i})
		}
	}
	if slices.ContainsFunc(s.Workers, func(w Worker) bool { return !w.Alive }) {
		all = append(all, Problem{Kind: WorkersOffline, Level: Warning})
	}
	return all
}

// ChannelProblems returns the subset of Problems that concerns channels, at most one per channel.
func (r Rules) ChannelProblems(s *Snapshot) []Problem {
	var all []Problem
	for i, c := range s.Channels {
		if p := r.channelProblem(c, s.Workers); p.Level > OK {
			p.Index = i
			all = append(all, p)
		}
	}
	slices.SortStableFunc(all, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(b.Level, a.Level), cmp.Compare(s.Channels[b.Index].Due, s.Channels[a.Index].Due))
	})
	return all
}

// channelProblem returns the problem that must be resolved first. For example, lag is expected on a paused channel.
func (r Rules) channelProblem(c Channel, workers []Worker) Problem {
	open, jobID := c.Circuit(workers)
	switch {
	case c.Paused:
		return Problem{Kind: ChannelPaused, Level: r.Paused}
	case c.Workers == 0 && c.Due > 0:
		return Problem{Kind: ChannelUnserved, Level: r.Unserved}
	case open:
		return Problem{Kind: CircuitOpen, Level: r.CircuitOpen, JobID: jobID}
	case c.Lag >= r.LagCritical:
		return Problem{Kind: ChannelLagging, Level: Critical}
	case c.Lag >= r.LagWarning:
		return Problem{Kind: ChannelLagging, Level: Warning}
	default:
		return Problem{Level: OK}
	}
}
