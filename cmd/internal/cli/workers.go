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
		name: "workers", does: "list the workers: whether they live, and what they serve",
		more: "One that stopped is not there. One that went without a word stays for a day. LEFT ALONE are channels whose providers a worker\n" +
			"does not call for a while, since they fail.",
		example: "notifyq workers",
		prepare: func(*flag.FlagSet) run { return (*session).workers },
	}
}

func (s *session) workers(ctx context.Context, args []string) error {
	if len(args) > 0 {
		return misused("workers takes no %s", args[0])
	}
	var known items[json.RawMessage]
	if _, err := s.get(ctx, "/workers", &known); err != nil {
		return needs(err)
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
		var left []string
		for _, l := range w.LeftAlone {
			left = append(left, l.Channel)
		}
		rows = append(rows, []string{w.Name, s.stateOf(&w), strings.Join(w.Channels, ","), s.ago(w.StartedAt), w.Version, strings.Join(left, ",")})
	}
	switch {
	case rows != nil:
		s.table([]column{{name: "NAME"}, {name: "STATE"}, {name: "CHANNELS", least: 12}, {name: "BEGUN", spare: 1}, {name: "VERSION", least: 8, spare: 2}, {name: "LEFT ALONE", least: 10}}, rows)
	case len(known.Items) == 0:
		s.warn("There is none: nothing is delivered.")
	}
	return nil
}

func (s *screen) stateOf(w *knownWorker) string {
	switch {
	case !w.Alive:
		return "gone " + cmp.Or(s.ago(w.GoneAt), "just now")
	case w.Draining:
		return "told to stop"
	default:
		return "alive"
	}
}
