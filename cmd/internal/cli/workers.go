package cli

import (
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
	header := []column{
		{name: "NAME"},
		{name: "STATE"},
		{name: "CHANNELS", minWidth: 12},
		{name: "STARTED", dropOrder: 1},
		{name: "VERSION", minWidth: 8, dropOrder: 2},
		{name: "OPEN CIRCUITS", minWidth: 13},
	}
	return printItems(s, known.Items, "No workers are registered.", header, func(w *knownWorker) []string {
		var open []string
		for _, l := range w.LeftAlone {
			open = append(open, l.Channel)
		}
		return []string{w.Name, s.stateOf(w), strings.Join(w.Channels, ","), s.ago(w.StartedAt), w.Version, strings.Join(open, ",")}
	})
}

func (s *screen) stateOf(w *knownWorker) string {
	switch {
	case w.Unresponsive:
		return "offline (unresponsive for " + span(s.now().Sub(w.SeenAt)) + ")"
	case !w.Alive && !w.GoneAt.IsZero():
		return "offline (" + s.ago(w.GoneAt) + ")"
	case !w.Alive && !w.SeenAt.IsZero():
		return "offline (last seen " + s.ago(w.SeenAt) + ")"
	case !w.Alive:
		return "offline"
	case w.Draining:
		return "draining"
	default:
		return "running"
	}
}
