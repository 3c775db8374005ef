package cli

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

func statusCommand() command {
	return command{
		name: "status", does: "tell what is wrong now, the worst first",
		more:    "Needs a key of the tenant * with the scope read, and with operate for the receivers of events, too.",
		example: "notifyq status",
		prepare: func(*flag.FlagSet) run { return (*session).status },
	}
}

// overview is what status asks for, with the API's answers as they are.
type overview struct {
	Metrics   json.RawMessage `json:"metrics"`
	Channels  json.RawMessage `json:"channels"`
	Workers   json.RawMessage `json:"workers"`
	Failures  json.RawMessage `json:"failures"`
	Receivers json.RawMessage `json:"webhookEndpoints"`
	Redrives  json.RawMessage `json:"redrives"`
}

func (s *session) status(ctx context.Context, args []string) (err error) {
	if len(args) > 0 {
		return misused("status takes no %s", args[0])
	}
	var raw overview
	var channels items[channelState]
	var workers items[knownWorker]
	var receivers items[receiver]
	var failures items[failureKind]
	var redrives items[redrive]
	var counts metrics
	if raw.Channels, err = s.get(ctx, "/channels", &channels); err != nil {
		return needs(err)
	}
	if raw.Workers, err = s.get(ctx, "/workers", &workers); err != nil {
		return needs(err)
	}
	raw.Failures, err = s.get(ctx, "/failures", &failures)
	if err != nil && !isOlder(err) {
		return err
	}
	raw.Receivers, err = s.get(ctx, "/webhook-endpoints", &receivers)
	if err != nil && !hasStatus(err, http.StatusForbidden) {
		return err
	}
	raw.Redrives, err = s.get(ctx, "/redrives", &redrives)
	if err != nil && !isOlder(err) {
		return err
	}
	raw.Metrics, err = s.get(ctx, "/metrics", &counts)
	if err != nil { // some keep it from those outside
		raw.Metrics = nil
	}
	if s.json {
		line, err := json.Marshal(raw)
		if err != nil {
			return err
		}
		return s.object(line)
	}
	under := s.underway(redrives.Items)
	s.wrong(channels.Items, workers.Items, failures.Items, receivers.Items, under)
	s.redriving(under)
	if raw.Metrics != nil {
		s.say("")
		s.say(counts.line())
		if w := &counts.Webhooks; w.Pending+w.GivenUp > 0 {
			s.say("Events: " + number(w.Pending) + " to be published, " + number(w.GivenUp) + " given up, or held for a receiver that is disabled")
		}
	}
	s.stopping(workers.Items)
	if len(channels.Items) > 0 {
		s.say("")
		s.channelTable(channels.Items)
	}
	return nil
}

func (s *session) wrong(channels []channelState, workers []knownWorker, failures []failureKind, receivers []receiver, under []redrive) {
	for i := range channels {
		channels[i].doubtedFor = doubtedFor(channels[i].Channel, workers)
	}
	troubles := s.troubles(channels, &usualLimits)
	alive, gone := 0, []string{}
	for _, w := range workers {
		if w.Alive {
			alive++
			continue
		}
		name := w.Name
		if !w.GoneAt.IsZero() { // else nobody has noted it yet
			name += " (" + s.ago(w.GoneAt) + ")"
		}
		gone = append(gone, name)
	}
	if alive == 0 {
		troubles = append([]trouble{{level: critical, text: "No worker is known to live: nothing is delivered", do: "Start one"}}, troubles...)
	}
	troubles = append(troubles, s.fresh(failures, under)...)
	for _, r := range receivers {
		const often = 3 // as for the alert NotifyqEventsFailing
		switch {
		case !r.DisabledAt.IsZero():
			troubles = append(troubles, trouble{
				level: warning, text: "The receiver of events " + r.Name + " is disabled since " + s.clock(r.DisabledAt) + by("", r.Reason), do: enabling(r.Name),
			})
		case r.Failures >= often:
			troubles = append(troubles, trouble{
				level: warning, text: "The receiver of events " + r.Name + " fails since " + s.clock(r.FailingSince) + ", " + number(r.Failures) + " times by now",
				do: "See what it answers, in its own logs or in webhook.failed",
			})
		}
	}
	if len(gone) > 0 {
		const most = 3
		text := strings.Join(gone[:min(most, len(gone))], ", ")
		if len(gone) > most {
			text += fmt.Sprintf(" and %d more", len(gone)-most)
		}
		troubles = append(troubles, trouble{level: warning, text: "Went without a word: " + count(len(gone), "worker") + ", " + text, do: "Others take over their jobs when the claims run out. See why they died"})
	}
	if len(troubles) == 0 {
		s.headline(green, "OK", ": nothing is wrong. "+count(alive, "worker")+" at work.")
	}
	for _, t := range troubles {
		s.headline(t.level.colour(), t.level.String(), ": "+t.text+". "+t.do)
	}
}

// stopping names the workers that were told to stop and are still there, as some are in every upgrade.
func (s *session) stopping(workers []knownWorker) {
	var names []string
	for _, w := range workers {
		if w.Alive && w.Draining {
			names = append(names, w.Name)
		}
	}
	if names != nil {
		s.say("")
		s.say("Told to stop, and not done yet: " + strings.Join(names, ", "))
	}
}

// doubtedFor is a job whose last error tells why the workers leave a channel's provider alone, or nothing.
func doubtedFor(channel string, workers []knownWorker) string {
	for _, w := range workers {
		for _, left := range w.LeftAlone {
			if w.Alive && left.Channel == channel && left.JobID != "" {
				return left.JobID
			}
		}
	}
	return ""
}

// fresh are the most frequent failures that go on: of those before there is nothing to see now.
func (s *session) fresh(failures []failureKind, under []redrive) (all []trouble) {
	const most = 3
	for _, f := range failures {
		if s.now().Sub(f.LatestAt) < time.Hour && len(all) < most {
			do := "One of them: notifyq explain " + f.JobID
			if slices.ContainsFunc(under, func(r redrive) bool {
				return (r.Channel == "" || r.Channel == f.Channel) && r.StartedAt.Before(f.LatestAt)
			}) {
				do = "They may be old ones that fail again, see REDRIVE below. " + do
			}
			all = append(all, trouble{
				level: warning, text: fmt.Sprintf("%s of %s %s, the latest %s%s", count(f.Count, "job"), f.Channel, f.Status, s.ago(f.LatestAt), by("", f.Error)), do: do,
			})
		}
	}
	return all
}

// underway are the redrives whose jobs may fail again just now: those that run, or ended a moment ago.
func (s *session) underway(redrives []redrive) (under []redrive) {
	const most = 3
	for i := range redrives {
		r := &redrives[i]
		if (r.State == "running" || s.now().Sub(r.EndedAt) < 10*time.Minute) && len(under) < most {
			under = append(under, *r)
		}
	}
	return under
}

func (s *session) redriving(under []redrive) {
	for i := range under {
		r := &under[i]
		line := ": begun at " + s.clock(r.StartedAt) + by(r.StartedBy, r.Reason) + ". " + number(r.Done) + " of " + r.total() + " jobs that were " + r.Status +
			" went back to the queue"
		if r.State == "running" {
			line += ". Stop it: notifyq redrives cancel " + r.ID
		}
		s.headline(colourOf(r.State), "REDRIVE "+r.State, line)
	}
}

// metrics is what GET /metrics tells in JSON.
type metrics struct {
	Jobs      struct{ Pending, Processing, Sent, Failed, DeadLettered, Cancelled int }
	Webhooks  struct{ Pending, GivenUp int }
	Estimated bool
}

func (m *metrics) line() string {
	j := &m.Jobs
	about := ""
	if m.Estimated {
		about = " (estimated)"
	}
	return fmt.Sprintf("Jobs, as counted up to 30 s ago: %s PENDING, %s PROCESSING, %s DEAD_LETTERED, %s FAILED, %s SENT%s",
		number(j.Pending), number(j.Processing), number(j.DeadLettered), number(j.Failed), number(j.Sent), about)
}

func (s *session) channelTable(all []channelState) {
	rows := make([][]string, len(all))
	for i := range all {
		c := &all[i]
		state, oldest := "open", ""
		switch {
		case c.Paused:
			state = "paused"
		case !c.DoubtedAt.IsZero():
			state = "provider in doubt"
		}
		if c.Due > 0 {
			oldest = span(seconds(c.WaitSeconds))
		}
		rows[i] = []string{c.Channel, state, number(c.Workers), number(c.Due), oldest}
	}
	s.table([]column{{name: "CHANNEL", least: 8}, {name: "STATE"}, {name: "WORKERS"}, {name: "DUE"}, {name: "OLDEST WAITS"}}, rows)
}
