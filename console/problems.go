package console

import (
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/diagnosis"
)

// maxFailureProblems stops failure groups from crowding out the problems that are listed after them.
const maxFailureProblems = 20

// problem is a diagnosed problem with a link to the page where it can be resolved.
type problem struct {
	Class    string // bad or warn
	Text, Do string
	Link, To string // URL relative to the console's root, and link text
}

func (o *overview) snapshot(now time.Time) *diagnosis.Snapshot {
	s := &diagnosis.Snapshot{Now: now, WorkersKnown: !o.Workers.Unavailable}
	for i := range o.Channels.Value {
		c := &o.Channels.Value[i]
		s.Channels = append(s.Channels, diagnosis.Channel{
			Name: string(c.Channel), Paused: !c.PausedAt.IsZero(), SharedCircuitOpen: !c.DoubtedAt.IsZero(),
			Workers: c.Workers, Due: c.Due, Lag: c.Lag,
		})
	}
	for i := range o.Holds.Value {
		s.Holds = append(s.Holds, holdSnapshot(&o.Holds.Value[i]))
	}
	for i := range o.Workers.Value {
		s.Workers = append(s.Workers, workerSnapshot(&o.Workers.Value[i]))
	}
	for _, kind := range o.Failures.Value.Kinds {
		s.Failures = append(s.Failures, diagnosis.FailureGroup{LatestAt: kind.LatestAt})
	}
	for _, e := range o.Endpoints.Value {
		s.Endpoints = append(s.Endpoints, diagnosis.Endpoint{Disabled: !e.DisabledAt.IsZero(), Failures: int(e.Failures)})
	}
	return s
}

func holdSnapshot(h *notifyq.Hold) diagnosis.Hold {
	return diagnosis.Hold{
		Channel: string(h.Channel), Scope: string(h.Scope), Tenant: h.Tenant, AllTenants: h.AllTenants, Destination: h.Destination,
		CircuitOpen: h.CircuitOpen, Cause: h.Cause,
	}
}

func workerSnapshot(known *notifyq.KnownWorker) diagnosis.Worker {
	w := diagnosis.Worker{Alive: known.Alive, Draining: known.Draining, OpenCircuits: map[string]string{}}
	for _, channel := range known.Channels {
		w.Channels = append(w.Channels, string(channel))
	}
	for _, circuit := range known.LeftAlone {
		jobID := ""
		if circuit.JobID != uuid.Nil {
			jobID = circuit.JobID.String()
		}
		w.OpenCircuits[string(circuit.Channel)] = jobID
	}
	return w
}

// problems returns the current problems, most severe first.
func (o *overview) problems(now time.Time) (all []problem) {
	groups := 0
	for _, found := range diagnosis.DefaultRules().Problems(o.snapshot(now)) {
		if found.Kind == diagnosis.RecentFailures {
			if groups++; groups > maxFailureProblems {
				continue
			}
		}
		all = append(all, o.describe(found, now))
	}
	return all
}

func (o *overview) openCircuits() map[notifyq.Channel]bool {
	s, open := o.snapshot(o.At), map[notifyq.Channel]bool{}
	for _, c := range s.Channels {
		open[notifyq.Channel(c.Name)], _ = c.Circuit(s.Workers)
	}
	return open
}

func (o *overview) describe(found diagnosis.Problem, now time.Time) problem {
	p := problem{Class: "warn", Link: "channels", To: "View channels"}
	if found.Level == diagnosis.Critical {
		p.Class = "bad"
	}
	switch found.Kind {
	case diagnosis.NoWorkers:
		p.Text, p.Do, p.To = "No running workers are registered.", "Start a worker to deliver jobs.", "View workers"
	case diagnosis.ChannelPaused:
		c := &o.Channels.Value[found.Index]
		p.Text = string(c.Channel) + " was paused " + span(now.Sub(c.PausedAt)) + " ago" + by(c.PausedBy, c.PausedFor) + "." + backlog(c)
		p.Do = "Resume the channel when the pause is no longer needed."
	case diagnosis.ChannelUnserved:
		c := &o.Channels.Value[found.Index]
		p.Text = "No running worker is registered for " + string(c.Channel) + "." + backlog(c)
		p.Do = "Start a worker with a provider for this channel."
	case diagnosis.CircuitOpen:
		p.Text, p.Do = circuitText(&o.Channels.Value[found.Index], now), "Check the provider's status page."
		if found.JobID != "" {
			p.Link, p.To = "jobs/"+found.JobID, "View the error"
		}
	case diagnosis.ChannelLagging:
		c := &o.Channels.Value[found.Index]
		p.Text, p.Do = string(c.Channel)+" is lagging."+backlog(c), "Check for busy workers or a slow provider."
	case diagnosis.ScopeHeld:
		p.Text, p.Link, p.To = holdText(&o.Holds.Value[found.Index], found.Others), "channels#holds", "View holds"
	case diagnosis.RecentFailures:
		p.Text, p.Link, p.To = failuresText(&o.Failures.Value.Kinds[found.Index], now), "failures", "View failures"
	case diagnosis.EndpointDisabled:
		p.Text = "Webhook endpoint " + o.Endpoints.Value[found.Index].Name + " is disabled. Its events are parked."
		p.Do, p.Link, p.To = "Enable the endpoint once it has recovered.", "receivers", "View endpoints"
	case diagnosis.EndpointFailing:
		e := &o.Endpoints.Value[found.Index]
		p.Text = "Webhook endpoint " + e.Name + " has been failing for " + span(now.Sub(e.FailingSince)) + "."
		p.Link, p.To = "receivers", "View endpoints"
	case diagnosis.WorkersOffline:
		p.Text = count(len(o.Workers.Value)-o.alive(), "worker") + " went offline unexpectedly."
		p.Do, p.To = "Claimed jobs are recovered when their leases expire. Check the worker logs.", "View workers"
	}
	return p
}

func circuitText(c *notifyq.ChannelState, now time.Time) string {
	failing := "is failing"
	if !c.DoubtedAt.IsZero() {
		failing = "has been failing for " + span(now.Sub(c.DoubtedAt))
	}
	return "The " + string(c.Channel) + " provider " + failing + ". Its circuit is open, so only probes are sent." + backlog(c)
}

func holdText(h *notifyq.Hold, others int) string {
	text := holdSnapshot(h).Summary() + "."
	if others > 0 {
		text += " The same applies to " + count(others, "other "+string(h.Scope)) + "."
	}
	return text
}

func failuresText(kind *notifyq.FailureKind, now time.Time) string {
	jobs := count(kind.Count, strings.ToLower(state(kind.Status))+" job")
	return jobs + " on " + string(kind.Channel) + ", most recently " + span(now.Sub(kind.LatestAt)) + " ago: " + causeOf(kind.Error)
}

// backlog returns a sentence to append about the channel's due jobs, or "" if there are none.
func backlog(c *notifyq.ChannelState) string {
	switch {
	case c.Due == 0:
		return ""
	case c.Due == 1:
		return " 1 job has been due for " + span(c.Lag) + "."
	case c.Due > 10_000: // counting stops at 10,001
		return " More than 10,000 jobs are due, the oldest for " + span(c.Lag) + "."
	default:
		return " " + number(c.Due) + " jobs are due, the oldest for " + span(c.Lag) + "."
	}
}

// channelProblem describes the channel's current problem, or returns "" if none is known.
func (req *request) channelProblem(channel notifyq.Channel) string {
	if req.viewer.Tenant != nil || channel == "" {
		return ""
	}
	o, err := req.overviews.latest(req.ctx())
	if err != nil {
		return ""
	}
	now := time.Now()
	for _, found := range diagnosis.DefaultRules().ChannelProblems(o.snapshot(now)) {
		if o.Channels.Value[found.Index].Channel == channel {
			return o.describe(found, now).Text
		}
	}
	return ""
}
