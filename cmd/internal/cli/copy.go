package cli

import (
	"context"
	"flag"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func copyCommand() command {
	return command{
		name:    "copy",
		args:    "release|cancel",
		summary: "send or cancel what came with a copy of the database",
		details: "A copy of a database holds back its older jobs, notices and tenants' webhooks. " +
			"Release them after a restore or a move, and cancel them in staging. If the database is not a copy, a release does nothing, " +
			"and a cancellation fails.",
		example: `notifyq copy release -yes -reason "moved to the new server"`,
		access:  "the scope operate, and access to all tenants",
		prepare: func(flags *flag.FlagSet) runFunc {
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)

			return func(s *session, ctx context.Context, args []string) error {
				action, err := singleArg(args, "action")
				if err != nil {
					return err
				}

				question, known := copyQuestions[action]
				if !known {
					return usageError("unknown action %s: expected release or cancel", action)
				}

				if err := s.approve(ctx, question, reason, *yes); err != nil {
					return err
				}
				return s.decideCopy(ctx, action, *reason)
			}
		},
	}
}

var copyQuestions = map[string]string{
	"release": "Send everything that came with the copy to its real recipients?",
	"cancel":  "Cancel everything that came with the copy?",
}

func (s *session) decideCopy(ctx context.Context, action, reason string) error {
	var after api.Copy
	raw, err := s.post(ctx, "/copy/"+action, api.Reason{Reason: reason}, &after)

	// A script cannot know whether its switchover has made a copy. Staging that is no copy must stop its script.
	if action == "release" && hasCode(err, "not_a_copy") {
		return s.printNothingHeld()
	}
	if err != nil {
		return err
	}

	switch {
	case s.json:
		return s.printJSON(raw)
	case after.Released:
		s.println("Released. Workers send what came with the copy.")
	default:
		s.println("Cancelled. Nothing that came with the copy will be sent.")
	}
	return nil
}

func (s *session) printNothingHeld() error {
	if s.json {
		return s.printJSON([]byte(`{"released": false, "nothingHeld": true}`))
	}

	s.println("Nothing was held. The database is not a copy, or was already released.")
	return nil
}
