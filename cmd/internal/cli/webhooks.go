package cli

import (
	"context"
	"encoding/json"
	"flag"
)

func webhooksCommand() command {
	return command{
		name: "webhooks", summary: "list webhook endpoints with their state", example: "notifyq webhooks",
		prepare: func(*flag.FlagSet) run { return (*session).webhooks },
	}
}

func (s *session) webhooks(ctx context.Context, args []string) error {
	if len(args) > 0 {
		return usageError("unexpected argument: %s", args[0])
	}
	var known items[json.RawMessage]
	if _, err := s.get(ctx, "/webhook-endpoints", &known); err != nil {
		return err
	}
	header := []column{{name: "NAME"}, {name: "STATE"}, {name: "FAILURES"}, {name: "FAILING SINCE"}}
	return printItems(s, known.Items, "No webhook endpoints have been used.", header, func(e *endpoint) []string {
		state := "enabled"
		if !e.DisabledAt.IsZero() {
			state = "disabled " + s.ago(e.DisabledAt) + " (" + e.Reason + ")"
		}
		return []string{e.Name, state, number(e.Failures), s.ago(e.FailingSince)}
	})
}
