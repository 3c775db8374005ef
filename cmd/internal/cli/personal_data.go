package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"net/url"
	"strings"
)

func revealCommand() command {
	return command{
		name: "reveal", args: "ID", summary: "show a job's payload",
		more:    "The API key needs the reveal or operate scope. The access is recorded in the audit log.",
		example: `notifyq reveal 01890000-0000-7000-8000-000000000001 -reason "support ticket 4711"`,
		prepare: func(flags *flag.FlagSet) run {
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				id, err := one(args, "job ID")
				if err := cmp.Or(err, checkIDs(id)); err != nil {
					return err
				}
				return s.reveal(ctx, id, reason)
			}
		},
	}
}

func (s *session) reveal(ctx context.Context, id string, reason *string) error {
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	var revealed struct{ Payload json.RawMessage }
	raw, err := s.post(ctx, "/notifications/"+url.PathEscape(id)+"/reveal", reasonBody{*reason}, &revealed)
	switch {
	case err != nil:
		return err
	case s.json:
		return s.object(raw)
	}
	var indented bytes.Buffer
	if err := json.Indent(&indented, revealed.Payload, "", "  "); err != nil {
		return err
	}
	for line := range strings.SplitSeq(indented.String(), "\n") {
		s.println(line)
	}
	return nil
}

func eraseCommand() command {
	return command{
		name: "erase", args: "ADDRESS", summary: "erase a recipient's personal data",
		more: "Cancels the recipient's pending jobs and permanently removes personal data from all of their jobs, under every\n" +
			"spelling that a search finds. The command counts the jobs first and is safe to repeat.",
		example: "notifyq erase ann@example.com -dry-run",
		prepare: func(flags *flag.FlagSet) run {
			var r eraseRequest
			flags.StringVar(&r.Tenant, "tenant", "", "erase only the jobs of this `tenant`")
			flags.BoolVar(&r.DryRun, "dry-run", false, "count the matching jobs without erasing them")
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) (err error) {
				r.Recipient, err = one(args, "recipient")
				if err := cmp.Or(err, rejectEmpty(flags, "tenant")); err != nil {
					return err
				}
				return s.erase(ctx, r, reason, *yes)
			}
		},
	}
}

// eraseRequest is the body of POST /recipients/erase.
type eraseRequest struct {
	Recipient string `json:"recipient"`
	Tenant    string `json:"tenant,omitempty"`
	Reason    string `json:"reason,omitempty"`
	DryRun    bool   `json:"dryRun,omitempty"`
}

// erase continues even if no jobs match, because reasons in the audit log outlive jobs.
func (s *session) erase(ctx context.Context, r eraseRequest, reason *string, yes bool) (err error) {
	var result struct{ Erased, Cancelled, InFlight int }
	if !r.DryRun && !yes {
		if _, err := s.post(ctx, "/recipients/erase", eraseRequest{Recipient: r.Recipient, Tenant: r.Tenant, DryRun: true}, &result); err != nil {
			return explainMissingRoute(err)
		}
	}
	verb := " would be erased"
	if !r.DryRun {
		if err := s.approve(ctx, "Permanently erase "+count(result.Erased+result.InFlight, "job")+"?", reason, yes); err != nil {
			return err
		}
		r.Reason, verb = *reason, " erased"
	}
	raw, err := s.post(ctx, "/recipients/erase", r, &result)
	switch {
	case err != nil:
		return explainMissingRoute(err)
	case s.json:
		err = s.object(raw)
	default:
		s.println(count(result.Erased, "job") + verb + ", including " + count(result.Cancelled, "pending job") + ".")
	}
	if err == nil && result.InFlight > 0 {
		return &failure{exitRemain, "workers are still processing " + count(result.InFlight, "job") + "; run the command again in a minute"}
	}
	return err
}
