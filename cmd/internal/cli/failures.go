package cli

import (
	"context"
	"encoding/json"
	"flag"
)

func failuresCommand() command {
	return command{
		name: "failures", does: "tell why jobs fail: equal errors as one, the most frequent first",
		more:    "Over the latest failures, as many as the API looks at.",
		example: "notifyq failures",
		prepare: func(*flag.FlagSet) run { return (*session).failures },
	}
}

func (s *session) failures(ctx context.Context, args []string) error {
	if len(args) > 0 {
		return misused("failures takes no %s", args[0])
	}
	var known struct {
		Items    []json.RawMessage
		LookedAt int
	}
	if _, err := s.get(ctx, "/failures", &known); err != nil {
		return needs(err)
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
		s.table([]column{{name: "COUNT"}, {name: "STATUS"}, {name: "CHANNEL", least: 7}, {name: "LATEST"}, {name: "ERROR", least: 24}, {name: "LATEST JOB", spare: 1}}, rows)
		if command != "" {
			s.warn("When the cause is mended, all of a kind can be redriven. Those of the first line: " + command)
		}
	case len(known.Items) == 0:
		s.warn("There is none.")
	}
	return nil
}

// redriving is the command for all that failed so, or nothing if it can't be pasted.
func (f *failureKind) redriving() string {
	channel, known := word(f.Channel)
	text, ok := word(f.Error)
	if !known || !ok {
		return ""
	}
	return "notifyq redrive -status " + f.Status + " -channel " + channel + " -error " + text
}
