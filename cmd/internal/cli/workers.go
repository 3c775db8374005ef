package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"strings"
)

func workersCommand() command {
	return command{
		name: "workers", summary: "list workers with their state and channels",
		more: "A worker is running, draining or offline. It is removed after a graceful shutdown; an offline worker stays listed for\n" +
			"a day. OPEN CIRCUITS lists the channels whose provider is failing and receives only probes.",
		example: "notifyq workers",
		prepare: func(*flag.FlagSet) run { return (*session).workers },
	}
}

func (s *session) workers(ctx context.Context, args []string) error {
	if len(args) > 0 {
		return usageError("unexpected argument: %s", args[0])
	}
	var known items[json.RawMessage]
	if _, err := s.get(ctx, "/workers", &known); err != nil {
		return explainMissingRoute(err)
	}
	var rows [][]string
	for _, raw := range known.Items {
		if s.json {
			if err := s.object(raw); err != nil {
				return err
			}
			continue
		}
		var w knownWorker
		if err := json.Unmarshal(raw, &w); err != nil {
			return err
		}
		var open []string
		for _, l := range w.LeftAlone {
			open = append(open, l.Channel)
		}
		rows = append(rows, []string{w.Name, s.stateOf(&w), strings.Join(w.Channels, ","), s.ago(w.StartedAt), w.Version, strings.Join(open, ",")})
	}
	switch {
	case rows != nil:
		s.table([]column{{name: "NAME"}, {name: "STATE"}, {name: "CHANNELS", minWidth: 12}, {name: "STARTED", dropOrder: 1}, {name: "VERSION", minWidth: 8, dropOrder: 2}, {name: "OPEN CIRCUITS", minWidth: 13}}, rows)
	case len(known.Items) == 0:
		s.warn("No workers are registered.")
	}
	return nil
}

func (s *screen) stateOf(w *knownWorker) string {
	switch {
	case !w.Alive:
		return "offline (" + cmp.Or(s.ago(w.GoneAt), "just now") + ")"
	case w.Draining:
		return "draining"
	default:
		return "running"
	}
}
