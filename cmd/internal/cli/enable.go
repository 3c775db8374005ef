package cli

import (
	"context"
	"flag"
	"net/http"
	"net/url"
	"strings"
)

func enableCommand() command {
	return command{
		name: "enable", args: "RECEIVER", does: "send events to a receiver again, and what it has missed",
		more:    "Mend the receiver first. notifyq status names those that are disabled.",
		example: `notifyq enable default -reason "the shop is back"`,
		prepare: func(flags *flag.FlagSet) run {
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				name, err := one(args, "receiver of events")
				if err != nil {
					return err
				}
				if err := s.needReason(ctx, reason); err != nil {
					return err
				}
				return s.enable(ctx, name, *reason)
			}
		},
	}
}

// enabling is what to do about a receiver that is disabled.
func enabling(name string) string {
	if name, ok := word(name); ok {
		return "When it is well: notifyq enable " + name
	}
	return "Enable it when it is well"
}

// enable asks again while the API has brought back only a part.
func (s *session) enable(ctx context.Context, name, reason string) error {
	for total := 0; ; {
		var step struct {
			Retried int
			More    bool
		}
		raw, err := s.post(ctx, "/webhook-endpoints/"+url.PathEscape(name)+"/enable", because{reason}, &step)
		total += step.Retried
		switch {
		case hasStatus(err, http.StatusNotFound):
			return &failure{exitNotFound, "no receiver of events is called " + name + ": see notifyq status"}
		case err != nil && total > 0:
			s.passing("")
			return &failure{exitRemain, strings.TrimSuffix(err.Error(), ".") + ". " + count(total, "event") + " went back before that: go on with the same command"}
		case err != nil:
			return err
		case s.json:
			if err := s.object(raw); err != nil {
				return err
			}
		case !step.More:
			s.passing("")
			s.say(name + " is enabled. " + count(total, "event") + " that it missed will be sent again.")
		default:
			s.passing(count(total, "event") + " so far")
		}
		if !step.More {
			return nil
		}
	}
}
