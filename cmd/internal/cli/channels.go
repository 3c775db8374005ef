package cli

import (
	"context"
	"errors"
	"flag"
	"net/http"
	"net/url"
	"strings"
)

func pauseCommand() command {
	return command{
		name: "pause", args: "CHANNEL", does: "stop the delivery of a channel, for all tenants",
		more:    "What is claimed already goes on. Nothing is lost but what expires meanwhile.",
		example: `notifyq pause SMS -reason "the provider moves"`,
		prepare: changeChannel("pause"),
	}
}

func resumeCommand() command {
	return command{
		name: "resume", args: "CHANNEL", does: "undo a pause",
		example: `notifyq resume SMS -reason "the provider is back"`,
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
			var after channelState
			raw, err := s.post(ctx, "/channels/"+url.PathEscape(channel)+"/"+change, because{*reason}, &after)
			switch {
			case hasStatus(err, http.StatusNotFound):
				return &failure{exitNotFound, "the API serves no channel " + channel + ": see notifyq status"}
			case err != nil:
				return err
			case s.json:
				return s.object(raw)
			case after.Paused:
				s.say(after.Channel + " is paused. Undo it: notifyq resume " + after.Channel)
			default:
				s.say(after.Channel + " is open.")
			}
			return nil
		}
	}
}

// resuming is what to do about a pause, which somebody meant.
func resuming(channel, reason string) string {
	when := "When nobody needs that any more"
	if reason != "" {
		when = "When that is over"
	}
	if channel, ok := word(channel); ok {
		return when + ": notifyq resume " + channel
	}
	return when + ", resume it"
}

// because is the body of a change.
type because struct {
	Reason string `json:"reason"`
}

func bindReason(flags *flag.FlagSet) *string {
	return flags.String("reason", "", "this `text` is kept with who asked. Without it you are asked")
}

// needReason asks who gave none.
func (s *session) needReason(ctx context.Context, reason *string) error {
	if strings.TrimSpace(*reason) == "" && s.Person {
		answer, err := s.question(ctx, "Why? ")
		if err != nil {
			return err
		}
		*reason = answer
	}
	if *reason = strings.TrimSpace(*reason); *reason == "" {
		return misused("-reason is missing: say why, for those who ask later")
	}
	return nil
}

// confirm asks before much is changed. Where nobody can be asked, -yes is the answer.
func (s *session) confirm(ctx context.Context, what string) error {
	if !s.Person {
		return misused("%s Nobody can be asked here: add -yes if that is meant", what)
	}
	answer, err := s.question(ctx, what+" [y/N] ")
	if err != nil {
		return err
	}
	if answer = strings.ToLower(answer); answer != "y" && answer != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}
