package cli

import (
	"context"
	"errors"
	"flag"
	"net/http"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func pauseCommand() command {
	return command{
		name: "pause", args: "CHANNEL", summary: "pause delivery on a channel for all tenants",
		more:    "Jobs that are already processing continue. Pending jobs stay queued, but can still expire.",
		example: `notifyq pause SMS -reason "provider maintenance"`,
		prepare: changeChannel("pause"),
	}
}

func resumeCommand() command {
	return command{
		name: "resume", args: "CHANNEL", summary: "resume delivery on a paused channel",
		example: `notifyq resume SMS -reason "maintenance finished"`,
		prepare: changeChannel("resume"),
	}
}

func changeChannel(change string) func(*flag.FlagSet) run {
	return func(flags *flag.FlagSet) run {
		reason := bindReason(flags)
		return func(s *session, ctx context.Context, args []string) error {
			channel, err := one(args, "channel")
			if err != nil {
				return err
			}
			if err := s.needReason(ctx, reason); err != nil {
				return err
			}
			var after api.Channel
			raw, err := s.post(ctx, "/channels/"+url.PathEscape(channel)+"/"+change, api.Reason{Reason: *reason}, &after)
			switch {
			case hasStatus(err, http.StatusNotFound):
				return &failure{exitNotFound, "unknown channel " + channel + ": see notifyq status"}
			case err != nil:
				return err
			case s.json:
				return s.object(raw)
			case after.Paused && change == "resume":
				s.println(after.Channel + " is still paused.")
			case after.Paused:
				s.println(after.Channel + " is paused. To resume: notifyq resume " + after.Channel)
			default:
				s.println(after.Channel + " is active.")
			}
			return nil
		}
	}
}

func bindReason(flags *flag.FlagSet) *string {
	return flags.String("reason", "", "`text` to record in the audit log; prompted for if omitted")
}

// needReason prompts for a missing reason, or fails if stdin is not a terminal.
func (s *session) needReason(ctx context.Context, reason *string) error {
	if strings.TrimSpace(*reason) == "" && s.Interactive {
		response, err := s.prompt(ctx, "Reason: ")
		if err != nil {
			return err
		}
		*reason = response
	}
	if *reason = strings.TrimSpace(*reason); *reason == "" {
		return usageError("-reason is required for the audit log")
	}
	return nil
}

// confirm prompts before a bulk change, or fails if stdin is not a terminal.
func (s *session) confirm(ctx context.Context, what string) error {
	if !s.Interactive {
		return usageError("%s Cannot prompt without a terminal: add -yes to confirm", what)
	}
	response, err := s.prompt(ctx, what+" [y/N] ")
	if err != nil {
		return err
	}
	if response = strings.ToLower(response); response != "y" && response != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}
