package cli

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/policy/diagnosis"
)

func statusCommand() command {
	return command{
		name: "status", summary: "show current problems, most severe first",
		more:    "Requires a key for all tenants (*) with the read scope. Webhook endpoints are included if it also has operate.",
		example: "notifyq status",
		prepare: func(*flag.FlagSet) run { return (*session).status },
	}
}

// overview holds the raw API responses that status prints with -o json.
type overview struct {
	Metrics   json.RawMessage `json:"metrics"`
	Channels  json.RawMessage `json:"channels"`
	Workers   json.RawMessage `json:"workers"`
	Failures  json.RawMessage `json:"failures"`
	Endpoints json.RawMessage `json:"webhookEndpoints"`
	Redrives  json.RawMessage `json:"redrives"`
	Holds     json.RawMessage `json:"holds,omitempty"`
}

func (s *session) status(ctx context.Context, args []string) (err error) {
	if len(args) > 0 {
		return usageError("unexpected argument: %s", args[0])
	}
	var raw overview
	var channels items[channelState]
	var workers items[knownWorker]
	var endpoints items[endpoint]
	var failures items[failureKind]
	var redrives items[redrive]
	var holds items[hold]
	var counts *metrics
	if raw.Channels, err = s.get(ctx, "/channels", &channels); err != nil {
		return explainMissingRoute(err)
	}
	if raw.Workers, err = s.get(ctx, "/workers", &workers); err != nil {
		return explainMissingRoute(err)
	}
	raw.Holds, err = s.get(ctx, "/holds", &holds)
	if err != nil && !isOlder(err) {
		return err
	}
	raw.Failures, err = s.get(ctx, "/failures", &failures)
	if err != nil && !isOlder(err) {
		return err
	}
	raw.Endpoints, err = s.get(ctx, "/webhook-endpoints", &endpoints)
	if err != nil && !hasStatus(err, http.StatusForbidden) {
		return err
	}
	raw.Redrives, err = s.get(ctx, "/redrives", &redrives)
	if err != nil && !isOlder(err) {
		return err
	}
	raw.Metrics, err = s.get(ctx, "/metrics", &counts)
	if err != nil { // some deployments block /metrics
		raw.Metrics, counts = nil, nil
	}
	if s.json {
		line, err := json.Marshal(raw)
		if err != nil {
			return err
		}
		return s.object(line)
	}
	state := health{
		channels: channels.Items, workers: workers.Items, workersKnown: true, failures: failures.Items,
		endpoints: endpoints.Items, redrives: s.recentRedrives(redrives.Items), holds: holds.Items,
	}
	s.printStatus(&state, counts)
	return nil
}

// printStatus prints the text form of status. counts is nil if /metrics is unavailable.
func (s *session) printStatus(state *health, counts *metrics) {
	s.printProblems(state)
	s.printRedrives(state.redrives)
	if counts != nil {
		s.println("")
		s.println(counts.line())
		if w := &counts.Webhooks; w.Pending+w.GivenUp > 0 {
			s.println("Events: " + number(w.Pending) + " pending, " + number(w.GivenUp) + " parked")
		}
	}
	s.printDraining(state.workers)
	if len(state.channels) > 0 {
		s.println("")
		s.channelTable(state.snapshot(s.now()))
	}
	if len(state.holds) > 0 {
		s.println("")
		s.holdTable(state.holds)
	}
}

// printDraining lists the workers that are shutting down gracefully.
func (s *session) printDraining(workers []knownWorker) {
	var names []string
	for _, w := range workers {
		if w.Alive && w.Draining {
			names = append(names, w.Name)
		}
	}
	if names != nil {
		s.println("")
		s.println("Draining workers: " + strings.Join(names, ", "))
	}
}

// recentRedrives returns running and recently finished redrives, whose jobs may be failing again now.
func (s *session) recentRedrives(redrives []redrive) (recent []redrive) {
	const limit = 3
	for i := range redrives {
		r := &redrives[i]
		if (r.State == "running" || s.now().Sub(r.EndedAt) < 10*time.Minute) && len(recent) < limit {
			recent = append(recent, *r)
		}
	}
	return recent
}

func (s *session) printRedrives(recent []redrive) {
	for i := range recent {
		r := &recent[i]
		line := ": started at " + s.clock(r.StartedAt) + by(r.StartedBy, r.Reason) + ". " + number(r.Done) + " of " + r.jobs(r.Status) + " requeued"
		if r.State == "running" {
			line += ". To stop it: notifyq redrives cancel " + r.ID
		}
		s.headline(colourOf(r.State), "REDRIVE "+r.State, line)
	}
}

// metrics is the JSON response of GET /metrics.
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
	return fmt.Sprintf("Jobs (cached for up to 30 s): %s PENDING, %s PROCESSING, %s DEAD_LETTERED, %s FAILED, %s SENT%s",
		number(j.Pending), number(j.Processing), number(j.DeadLettered), number(j.Failed), number(j.Sent), about)
}

func (s *session) channelTable(snapshot *diagnosis.Snapshot) {
	rows := make([][]string, len(snapshot.Channels))
	for i, c := range snapshot.Channels {
		state, oldest := "active", ""
		open, _ := c.Circuit(snapshot.Workers)
		switch {
		case c.Paused:
			state = "paused"
		case open:
			state = "circuit open"
		}
		if c.Due > 0 {
			oldest = span(c.Lag)
		}
		rows[i] = []string{c.Name, state, number(c.Workers), number(c.Due), oldest}
	}
	s.table([]column{{name: "CHANNEL", minWidth: 8}, {name: "STATE"}, {name: "WORKERS"}, {name: "DUE"}, {name: "LAG"}}, rows)
}
