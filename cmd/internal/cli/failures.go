package cli

import (
	"context"
	"encoding/json"
	"flag"

	"github.com/notifyq/notifyq/internal/base/shell"
)

func failuresCommand() command {
	return command{
		name: "failures", summary: "group recent failures by error, most frequent first",
		more:    "The counts cover only the most recent failed and dead-lettered jobs.",
		example: "notifyq failures",
		prepare: func(*flag.FlagSet) run { return (*session).failures },
	}
}

func (s *session) failures(ctx context.Context, args []string) error {
	if len(args) > 0 {
		return usageError("unexpected argument: %s", args[0])
	}
	var known struct {
		Items    []json.RawMessage
		LookedAt int
	}
	if _, err := s.get(ctx, "/failures", &known); err != nil {
		return explainMissingRoute(err)
	}
	var rows [][]string
	command := ""
	for _, raw := range known.Items {
		if s.json {
			if err := s.object(raw); err != nil {
				return err
			}
			continue
		}
		var f failureKind
		if err := json.Unmarshal(raw, &f); err != nil {
			return err
		}
		if rows == nil {
			command = f.redriving()
		}
		rows = append(rows, []string{number(f.Count), f.Status, f.Channel, s.ago(f.LatestAt), f.Error, f.JobID})
	}
	switch {
	case rows != nil:
		s.table([]column{{name: "COUNT"}, {name: "STATUS"}, {name: "CHANNEL", minWidth: 7}, {name: "LATEST"}, {name: "ERROR", minWidth: 24}, {name: "LATEST JOB", dropOrder: 1}}, rows)
		if command != "" {
			s.warn("After fixing the cause, redrive the first group with: " + command)
		}
	case len(known.Items) == 0:
		s.warn("No failures found.")
	}
	return nil
}

// redriving returns the command that redrives the group, or "" if there is none that is safe to paste.
func (f *failureKind) redriving() string {
	switch f.Error {
	case "expired", "refused", "exhausted", "ambiguous", "lease_expired": // a reason: the jobs expired or were erased
		return ""
	}
	return shell.Join("notifyq", "redrive", "-status", f.Status, "-channel", f.Channel, "-error", f.Error)
}
