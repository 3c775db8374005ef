package cli

import (
	"cmp"
	"context"
	"flag"

	"github.com/notifyq/notifyq/internal/intake/address"
)

func listCommand() command {
	return command{
		name: "list", does: "list jobs, newest first",
		more:    "All filters hold together, but -key, which stands alone.",
		example: "notifyq list -status DEAD_LETTERED -limit 20",
		prepare: func(flags *flag.FlagSet) run {
			var f filter
			flags.StringVar(&f.Recipient, "recipient", "", "only to this `address`")
			flags.StringVar(&f.Status, "status", "", "only of this `status`: PENDING, PROCESSING, SENT, FAILED, DEAD_LETTERED or CANCELLED")
			flags.StringVar(&f.Channel, "channel", "", "only of this `channel`")
			flags.StringVar(&f.IdempotencyKey, "key", "", "only with this idempotency `key`")
			limit := flags.Int("limit", 50, "this `number` at most")
			all := flags.Bool("all", false, "all there are")
			return func(s *session, ctx context.Context, args []string) error {
				switch {
				case len(args) > 0:
					return misused("list takes flags only: -recipient %s?", args[0])
				case *limit < 1:
					return misused("-limit must be 1 or more")
				case *all:
					*limit = 0
				}
				return s.list(ctx, f, *limit)
			}
		},
	}
}

func (s *session) list(ctx context.Context, f filter, limit int) error {
	given := f.Recipient
	found, more, err := s.listExactly(ctx, f, limit)
	for _, f.Recipient = range address.Spellings(given) {
		if err != nil || found > 0 {
			break
		}
		if found, more, err = s.listExactly(ctx, f, limit); found > 0 {
			s.warn(foundUnder(f.Recipient, given))
		}
	}
	switch {
	case err != nil || s.json:
		return err
	case more:
		s.warn("There are more: -all lists them, -limit some.")
	case found == 0:
		s.warn("There is none.")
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
		if rows = append(rows, s.jobRow(j)); len(rows) == maxPage { // widths are the page's, so that a long list begins at once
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
	{name: "CHANNEL", spare: 2},
	{name: "RECIPIENT", least: 12},
	{name: "ERROR", least: 16, spare: 3},
	{name: "KEY", spare: 4},
}

func (s *session) jobRow(j *job) []string {
	return []string{j.ID, j.Status, s.ago(j.CreatedAt), j.Channel, j.Recipient, cmp.Or(j.LastError, j.Reason), j.IdempotencyKey}
}
