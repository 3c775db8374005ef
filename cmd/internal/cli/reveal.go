package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func revealCommand() command {
	return command{
		name:    "reveal",
		args:    "ID",
		summary: "show a job's payload or rendered message",
		details: "The access is recorded in the audit log. With -message, notes go to standard error.",
		example: `notifyq reveal 01890000-0000-7000-8000-000000000001 -reason "support ticket 4711"`,
		access:  "the scope reveal or operate",
		prepare: func(flags *flag.FlagSet) runFunc {
			reason := bindReason(flags)
			message := flags.Bool("message", false, "print the rendered message instead of the stored payload")

			return func(s *session, ctx context.Context, args []string) error {
				id, err := singleArg(args, "job ID")
				if err != nil {
					return err
				}
				if err := checkIDs(id); err != nil {
					return err
				}
				return s.reveal(ctx, id, reason, *message)
			}
		},
	}
}

func (s *session) reveal(ctx context.Context, id string, reason *string, message bool) error {
	if err := s.requireReason(ctx, reason); err != nil {
		return err
	}

	var revealed api.Revealed
	raw, err := s.post(ctx, "/notifications/"+url.PathEscape(id)+"/reveal", api.Reveal{Reason: *reason, Message: message}, &revealed)
	if err != nil {
		return err
	}
	if s.json {
		return s.printJSON(raw)
	}
	if revealed.Message != nil {
		return s.printMessage(revealed.Message)
	}

	return s.printIndented(revealed.Payload)
}

// printMessage writes the notes to stderr, so that stdout is JSON.
func (s *session) printMessage(m *api.RevealedMessage) error {
	if string(m.Payload) == "null" && len(m.Notes) > 0 {
		return errors.New(strings.Join(m.Notes, " "))
	}

	if m.TemplateState == "unchanged" {
		s.warn("The template has not changed since this message was sent.")
	}

	for _, note := range m.Notes {
		s.warn(note)
	}

	escaped, err := escapeJSON(m.Payload)
	if err != nil {
		return err
	}

	return s.printIndented([]byte(escaped))
}

func (s *session) printIndented(payload []byte) error {
	var indented bytes.Buffer
	if err := json.Indent(&indented, payload, "", "  "); err != nil {
		return err
	}

	for line := range strings.SplitSeq(indented.String(), "\n") {
		s.println(line)
	}
	return nil
}
