package cli

import (
	"cmp"
	"context"
	"flag"
	"net/http"
	"strings"
)

func listCommand() command {
	return command{
		name: "list", summary: "list jobs, newest first",
		more:    "Jobs must match every filter. -key cannot be combined with other filters.",
		example: "notifyq list -status DEAD_LETTERED -limit 20",
		prepare: func(flags *flag.FlagSet) run {
			var f filter
			flags.StringVar(&f.Recipient, "recipient", "", "filter by recipient `address`, in any spelling")
			flags.StringVar(&f.Status, "status", "", "filter by `status`: PENDING, PROCESSING, SENT, FAILED, DEAD_LETTERED or CANCELLED")
			f.bind(flags)
			flags.StringVar(&f.Query, "search", "", "search for `text`: a job ID, recipient, idempotency key, key prefix or provider ID")
			flags.StringVar(&f.ProviderID, "provider-id", "", "filter by the provider's message `ID`")
			flags.StringVar(&f.IdempotencyKey, "key", "", "filter by idempotency `key`")
			limit := flags.Int("limit", 50, "maximum `number` of jobs to list")
			all := flags.Bool("all", false, "list all matching jobs")
			return func(s *session, ctx context.Context, args []string) error {
				switch {
				case len(args) > 0:
					return usageError("unexpected argument; did you mean -recipient %s?", args[0])
				case *limit < 1:
					return usageError("-limit must be at least 1")
				case *all:
					*limit = 0
				}
				return s.list(ctx, f, *limit)
			}
		},
	}
}

func (s *session) list(ctx context.Context, f filter, limit int) error {
	if err := f.parseTimes(s); err != nil {
		return err
	}
	wide := f
	if hasSpellings(f.Recipient) && f.Query+f.ProviderID == "" {
		wide.Query, wide.Recipient = f.Recipient, ""
	}
	found, more, err := s.listExactly(ctx, wide, limit)
	if wide != f && hasStatus(err, http.StatusBadRequest) { // an older API has no query
		found, more, err = s.listExactly(ctx, f, limit)
	}
	switch {
	case err != nil || s.json:
		return err
	case more:
		s.warn("More jobs match. Use -all or a higher -limit to list them.")
	case found == 0 && strings.ContainsAny(f.ErrorContains, "@0123456789"):
		s.warn("No jobs found. -error-contains cannot match addresses, IDs or numbers other than status codes.")
	case found == 0:
		s.warn("No jobs found.")
	}
	return nil
}

func (s *session) listExactly(ctx context.Context, f filter, limit int) (found int, more bool, err error) {
	var rows [][]string
	print := func() {
		if len(rows) > 0 {
			s.table(jobColumns, rows)
		}
		rows = nil
	}
	var failed error
	more, err = s.search(ctx, f, limit, func(j *job) bool {
		found++
		if s.json {
			failed = s.object(j.raw)
			return failed == nil
		}
		if rows = append(rows, s.jobRow(j)); len(rows) == maxPage { // print page by page so that output starts early
			print()
		}
		return true
	})
	print()
	return found, more, cmp.Or(failed, err)
}

var jobColumns = []column{
	{name: "ID"},
	{name: "STATUS"},
	{name: "CREATED"},
	{name: "CHANNEL", dropOrder: 2},
	{name: "RECIPIENT", minWidth: 12},
	{name: "ERROR", minWidth: 16, dropOrder: 3},
	{name: "KEY", dropOrder: 4},
}

func (s *session) jobRow(j *job) []string {
	problem := cmp.Or(j.LastError, j.Reason)
	if j.DeliveryState != "delivered" {
		problem = cmp.Or(j.DeliveryState, problem)
	}
	return []string{j.ID, j.Status, s.ago(j.CreatedAt), j.Channel, j.Recipient, problem, j.IdempotencyKey}
}
