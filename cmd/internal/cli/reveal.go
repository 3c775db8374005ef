package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/api"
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
	var revealed api.Revealed
	raw, err := s.post(ctx, "/notifications/"+url.PathEscape(id)+"/reveal", api.Reason{Reason: *reason}, &revealed)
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
