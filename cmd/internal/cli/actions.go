package cli

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"slices"
)

func sendNowCommand() command {
	return command{
		name: "send-now", args: "ID…", summary: "make scheduled or retrying jobs due immediately",
		more:    "Channel pauses, open circuits and rate limits still apply.",
		example: `notifyq send-now 01890000-0000-7000-8000-000000000001 -reason "customer is waiting"`,
		prepare: func(flags *flag.FlagSet) run {
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				if len(args) == 0 {
					return usageError("expected job IDs")
				}
				return s.changeEach(ctx, args, reason, jobAction{"send-now", "made due", func(j *job) string {
					return j.ID + " is due. To check on it: notifyq explain " + j.ID
				}})
			}
		},
	}
}

// jobAction is an operator action on one job.
type jobAction struct {
	route      string // the last path segment
	participle string // completes "could not be"
	result     func(*job) string
}

// changeEach applies an action to the jobs one by one and continues after errors.
func (s *session) changeEach(ctx context.Context, ids []string, reason *string, action jobAction) error {
	if err := checkIDs(ids...); err != nil {
		return err
	}
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	failed := 0
	for _, id := range ids {
		var after job
		raw, err := s.post(ctx, "/notifications/"+url.PathEscape(id)+"/"+action.route, reasonBody{*reason}, &after)
		switch {
		case err != nil && len(ids) == 1:
			return err
		case err != nil:
			failed++
			s.warn(id + ": " + err.Error())
		case s.json:
			if err := s.object(raw); err != nil {
				return err
			}
		default:
			s.println(action.result(&after))
		}
	}
	if failed > 0 {
		return &failure{exitRemain, fmt.Sprintf("%d of %d jobs could not be %s", failed, len(ids), action.participle)}
	}
	return nil
}

func checkIDs(ids ...string) error {
	for _, id := range ids {
		if whole, ok := shellQuote(id); ok && !isID(id) {
			return usageError("%s is not a job ID. To find the ID: notifyq explain %s", id, whole)
		}
	}
	return nil
}

// approve obtains the reason and the confirmation for an irreversible change.
func (s *session) approve(ctx context.Context, question string, reason *string, yes bool) error {
	if err := s.needReason(ctx, reason); err != nil || yes {
		return err
	}
	return s.confirm(ctx, question)
}

// rejectEmpty stops an unset shell variable from widening a bulk change.
func rejectEmpty(flags *flag.FlagSet, names ...string) (err error) {
	flags.Visit(func(f *flag.Flag) {
		if f.Value.String() == "" && slices.Contains(names, f.Name) {
			err = usageError("-%s must not be empty", f.Name)
		}
	})
	return err
}
