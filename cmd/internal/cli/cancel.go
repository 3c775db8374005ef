package cli

import (
	"cmp"
	"context"
	"flag"
	"fmt"
)

func cancelCommand() command {
	return command{
		name: "cancel", args: "[ID…]", summary: "cancel pending jobs",
		more: "Pass job IDs, or filters to cancel in bulk. A bulk cancellation counts the jobs first, and spares jobs created after\n" +
			"the count. Cancelled jobs cannot be redriven.",
		example: "notifyq cancel -channel EMAIL -tenant shop -since 30m -dry-run",
		prepare: func(flags *flag.FlagSet) run {
			var r cancelRequest
			r.bind(flags)
			flags.StringVar(&r.Recipient, "recipient", "", "filter by recipient `address`, as it was scheduled")
			flags.StringVar(&r.Status, "status", "", "filter by `status`, which must be PENDING; use it alone to cancel all pending jobs")
			flags.BoolVar(&r.DryRun, "dry-run", false, "count the matching jobs without cancelling them")
			key := flags.String("key", "", "cancel the job with this idempotency `key`; a job in flight gets no further attempt")
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				if err := cmp.Or(rejectEmpty(flags, "recipient", "status", "key"), rejectEmpty(flags, filterFlags...), r.parseTimes(s)); err != nil {
					return err
				}
				switch many := r != (cancelRequest{}); {
				case *key != "" && (len(args) > 0 || r != cancelRequest{filter: filter{Tenant: r.Tenant}}):
					return usageError("-key cannot be combined with job IDs, -dry-run or filters other than -tenant")
				case *key != "":
					return s.cancelByKey(ctx, r.Tenant, *key, reason)
				case many && len(args) > 0:
					return usageError("job IDs cannot be combined with filters or -dry-run")
				case many:
					return s.cancelMany(ctx, r, reason, *yes)
				case len(args) == 0:
					return usageError("expected job IDs or a filter such as -channel EMAIL")
				}
				return s.changeEach(ctx, args, reason, jobAction{"cancel", "cancelled", func(j *job) string { return j.ID + " is CANCELLED." }})
			}
		},
	}
}

func (s *session) cancelByKey(ctx context.Context, tenant, key string, reason *string) error {
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	var j job
	raw, err := s.post(ctx, "/notifications/cancel-by-key"+ownerQuery(tenant), map[string]string{"idempotencyKey": key, "reason": *reason}, &j)
	switch {
	case err != nil:
		return err
	case s.json:
		return s.object(raw)
	case j.Status == "PROCESSING":
		s.println(j.ID + " is in flight. It may still be sent, but gets no further attempt.")
	default:
		s.println(j.ID + " is CANCELLED.")
	}
	return nil
}

// cancelRequest is the body of POST /notifications/cancel.
type cancelRequest struct {
	filter
	Reason string `json:"reason,omitempty"`
	DryRun bool   `json:"dryRun,omitempty"`
}

func (s *session) cancelMany(ctx context.Context, r cancelRequest, reason *string, yes bool) error {
	total, until, err := s.cancelPages(ctx, cancelRequest{filter: r.filter, DryRun: true})
	if err != nil {
		return explainMissingRoute(err)
	}
	if !r.DryRun && total > 0 {
		if err := s.approve(ctx, "Cancel "+count(total, "pending job")+"?", reason, yes); err != nil {
			return err
		}
		r.Until, r.Reason = until, *reason
		if total, _, err = s.cancelPages(ctx, r); err != nil {
			return &failure{exitRemain, fmt.Sprintf("stopped after at least %s; run the command again to continue: %v", count(total, "job"), err)}
		}
	}
	switch {
	case s.json:
		return s.object(fmt.Appendf(nil, `{"count":%d,"until":%q}`, total, until))
	case r.DryRun:
		s.println(count(total, "pending job") + " would be cancelled.")
	default:
		s.println(count(total, "job") + " cancelled.")
	}
	return nil
}

// cancelPages repeats the request until no jobs remain. It returns the total and the first response's cutoff time.
func (s *session) cancelPages(ctx context.Context, r cancelRequest) (total int, until string, err error) {
	for {
		var page struct {
			Count             int
			Until, NextCursor string
		}
		_, err = s.post(ctx, "/notifications/cancel", r, &page)
		total, until, r.Cursor = total+page.Count, cmp.Or(until, page.Until), page.NextCursor
		if err != nil || r.Cursor == "" {
			return total, until, err
		}
	}
}
