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
		name: "enable", args: "ENDPOINT", summary: "enable a webhook endpoint and redrive the events that it missed",
		more:    "Make sure that the endpoint has recovered first. notifyq status lists disabled endpoints.",
		example: `notifyq enable default -reason "endpoint fixed"`,
		prepare: func(flags *flag.FlagSet) run {
			reason := bindReason(flags)
			perSecond := flags.Float64("per-second", 0, "maximum `number` of events to redrive per second; 0 means no limit")
			return func(s *session, ctx context.Context, args []string) error {
				name, err := one(args, "endpoint name")
				if err != nil {
					return err
				}
				if err := s.needReason(ctx, reason); err != nil {
					return err
				}
				return s.enable(ctx, name, nil, enableRequest{*perSecond, *reason})
			}
		},
	}
}

type enableRequest struct {
	PerSecond float64 `json:"perSecond,omitempty"`
	Reason    string  `json:"reason"`
}

// enable repeats the request until the API has redriven every parked event.
func (s *session) enable(ctx context.Context, name string, query url.Values, r enableRequest) error {
	for total := 0; ; {
		var step struct {
			Retried int
			More    bool
		}
		raw, err := s.post(ctx, withWebhookQuery("/"+url.PathEscape(name)+"/enable", query), r, &step)
		total += step.Retried
		switch {
		case hasStatus(err, http.StatusNotFound):
			return &failure{exitNotFound, "unknown webhook endpoint " + name + ": see notifyq webhooks"}
		case err != nil && total > 0:
			s.showProgress("")
			return &failure{exitRemain, strings.TrimSuffix(err.Error(), ".") + ". " + count(total, "event") + " redriven so far; run the same command to continue"}
		case err != nil:
			return err
		case s.json:
			if err := s.object(raw); err != nil {
				return err
			}
		case !step.More:
			s.showProgress("")
			s.println(name + " is enabled. " + count(total, "event") + " redriven.")
		default:
			s.showProgress(count(total, "event") + " redriven so far")
		}
		if !step.More {
			return nil
		}
	}
}
