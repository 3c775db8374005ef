package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/policy/diagnosis"
)

// maxListed limits the failure groups and offline workers that status prints.
const maxListed = 3

// health holds the API responses that problems are derived from.
type health struct {
	channels     []channelState
	holds        []hold
	workers      []knownWorker
	workersKnown bool
	failures     []failureKind
	endpoints    []endpoint
	redrives     []redrive // running or recently finished
}

func (h *health) snapshot(now time.Time) *diagnosis.Snapshot {
	s := &diagnosis.Snapshot{Now: now, WorkersKnown: h.workersKnown}
	for i := range h.channels {
		c := &h.channels[i]
		s.Channels = append(s.Channels, diagnosis.Channel{
			Name: c.Channel, Paused: c.Paused, SharedCircuitOpen: !c.DoubtedAt.IsZero(),
			Workers: c.Workers, Due: c.Due, Lag: seconds(c.WaitSeconds),
		})
	}
	for i := range h.holds {
		s.Holds = append(s.Holds, h.holds[i].Hold)
	}
	for _, w := range h.workers {
		open := map[string]string{}
		for _, circuit := range w.LeftAlone {
			open[circuit.Channel] = circuit.JobID
		}
		s.Workers = append(s.Workers, diagnosis.Worker{Alive: w.Alive, Draining: w.Draining, Channels: w.Channels, OpenCircuits: open})
	}
	for _, f := range h.failures {
		s.Failures = append(s.Failures, diagnosis.FailureGroup{LatestAt: f.LatestAt})
	}
	for _, e := range h.endpoints {
		s.Endpoints = append(s.Endpoints, diagnosis.Endpoint{Disabled: !e.DisabledAt.IsZero(), Failures: e.Failures})
	}
	return s
}

func (s *screen) printProblems(h *health) {
	problems := diagnosis.DefaultRules().Problems(h.snapshot(s.now()))
	if len(problems) == 0 {
		s.headline(green, "OK", ": no problems found. "+count(len(h.workers), "worker")+" running.")
	}
	groups := 0
	for _, p := range problems {
		if p.Kind == diagnosis.RecentFailures {
			if groups++; groups > maxListed {
				continue
			}
		}
		text, advice := s.describe(h, p)
		s.headline(level(p.Level).colour(), level(p.Level).String(), ": "+text+". "+advice)
	}
}

// describe omits final periods, because the advice often ends in a command to paste.
func (s *screen) describe(h *health, p diagnosis.Problem) (text, advice string) {
	switch p.Kind {
	case diagnosis.NoWorkers:
		text, advice = "No running workers are registered", "Start a worker to deliver jobs"
	case diagnosis.ChannelPaused:
		c := &h.channels[p.Index]
		text = c.Channel + " was paused at " + s.clock(c.PausedAt) + by(c.PausedBy, c.Reason) + c.backlog()
		advice = resumeAdvice(c.Channel)
	case diagnosis.ChannelUnserved:
		c := &h.channels[p.Index]
		text = "No running worker is registered for " + c.Channel + c.backlog()
		advice = "Start a worker with a provider for this channel"
	case diagnosis.CircuitOpen:
		text, advice = s.describeCircuit(&h.channels[p.Index], p.JobID)
	case diagnosis.ChannelLagging:
		c := &h.channels[p.Index]
		text, advice = c.Channel+" is lagging"+c.backlog(), "Check for busy workers or a slow provider"
	case diagnosis.ScopeHeld:
		text, advice = describeHold(&h.holds[p.Index], p.Others)
	case diagnosis.RecentFailures:
		text, advice = s.describeFailures(&h.failures[p.Index], h.redrives)
	case diagnosis.EndpointDisabled:
		e := &h.endpoints[p.Index]
		text = "Webhook endpoint " + e.Name + " was disabled at " + s.clock(e.DisabledAt) + by("", e.Reason)
		advice = enableAdvice(e.Name)
	case diagnosis.EndpointFailing:
		e := &h.endpoints[p.Index]
		text = "Webhook endpoint " + e.Name + " has failed " + count(e.Failures, "time") + " since " + s.clock(e.FailingSince)
		advice = "Check its logs and the webhook.failed log events"
	case diagnosis.WorkersOffline:
		text = s.describeOffline(h.workers)
		advice = "Claimed jobs are recovered when their leases expire. Check the worker logs"
	}
	return text, advice
}

func (s *screen) describeCircuit(c *channelState, jobID string) (text, advice string) {
	state := "is open"
	if !c.DoubtedAt.IsZero() {
		state = "has been open since " + s.clock(c.DoubtedAt)
	}
	if c.NextTryAt.After(s.now()) {
		state += "; the next probe is " + s.ago(c.NextTryAt)
	}
	text = "The " + c.Channel + " provider is failing. Its circuit " + state + c.backlog()
	if jobID != "" {
		return text, "To see the error: notifyq explain " + jobID
	}
	if channel, ok := shellQuote(c.Channel); ok {
		return text, "To see the errors: notifyq list -channel " + channel
	}
	return text, "Check the provider's status page"
}

func (s *screen) describeFailures(f *failureKind, redrives []redrive) (text, advice string) {
	advice = "For an example: notifyq explain " + f.JobID
	if slices.ContainsFunc(redrives, func(r redrive) bool {
		return (r.Channel == "" || r.Channel == f.Channel) && r.StartedAt.Before(f.LatestAt)
	}) {
		advice = "These may be redriven jobs failing again; see REDRIVE below. " + advice
	}
	return count(f.Count, f.Status+" job") + " on " + f.Channel + ", most recently " + s.ago(f.LatestAt) + by("", f.Error), advice
}

func (s *screen) describeOffline(workers []knownWorker) string {
	var names []string
	for _, w := range workers {
		switch {
		case w.Alive:
		case w.GoneAt.IsZero(): // not marked offline yet
			names = append(names, w.Name)
		default:
			names = append(names, w.Name+" ("+s.ago(w.GoneAt)+")")
		}
	}
	text := count(len(names), "worker") + " went offline unexpectedly: " + strings.Join(names[:min(maxListed, len(names))], ", ")
	if len(names) > maxListed {
		text += fmt.Sprintf(" and %d more", len(names)-maxListed)
	}
	return text
}

// backlog returns a sentence to append about the channel's due jobs, or "" if there are none.
func (c *channelState) backlog() string {
	const maxDue = 10_000 // the API stops counting at 10,001
	jobs := number(c.Due) + " jobs are"
	switch {
	case c.Due == 0:
		return ""
	case c.Due == 1:
		return ". 1 job has been due for " + span(seconds(c.WaitSeconds))
	case c.Due > maxDue:
		jobs = "More than " + number(maxDue) + " jobs are"
	}
	return ". " + jobs + " due, the oldest for " + span(seconds(c.WaitSeconds))
}
