package cli

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
)

// Exit codes from sysexits.h, which mail servers interpret.
const (
	exitDataError = 65
	exitTryLater  = 75
)

// maxReportMailBytes is the part of a message that the API parses.
const maxReportMailBytes = 2 << 20

func bounceCommand() command {
	return command{
		name:    "bounce",
		summary: "record a bounce or complaint email from standard input",
		details: "The input is one raw DSN or ARF message. Other mail is skipped.\n" +
			"The exit code is 65 if the input is not an email message. After any other error\n" +
			"it is 75, so that a mail server keeps the message and retries.",
		example: "notifyq bounce < bounce.eml",
		access:  "the API's REPORTS_SMTP_TOKEN takes its place",
		prepare: func(*flag.FlagSet) runFunc { return (*session).bounce },
		reportResult: func(s *session, err error) int {
			s.reportError("notifyq bounce", err) // only prints err, because mail servers need other exit codes

			switch {
			case err == nil:
				return exitDone
			case hasStatus(err, http.StatusBadRequest):
				return exitDataError
			default:
				return exitTryLater
			}
		},
	}
}

func (s *session) bounce(ctx context.Context, args []string) error {
	if len(args) > 0 || s.Interactive {
		return usageError("pass the message on standard input")
	}

	mail, err := io.ReadAll(io.LimitReader(s.Stdin, maxReportMailBytes))
	if err != nil {
		return fmt.Errorf("read standard input: %w", err)
	}

	// Read the rest too, because some mail servers treat a closed pipe as a failure.
	if _, err := io.Copy(io.Discard, s.Stdin); err != nil {
		return fmt.Errorf("read standard input: %w", err)
	}

	var counts struct{ Stored, Duplicates, Skipped int }
	raw, err := s.exchange(ctx, http.MethodPost, "/reports/smtp", "message/rfc822", bytes.NewReader(mail), &counts)
	switch {
	case hasStatus(err, http.StatusNotFound):
		return errors.New("the API does not accept bounce mail: set REPORTS_SMTP_TOKEN on notifyq-api")
	case hasStatus(err, http.StatusUnauthorized):
		return errors.New("the token is missing or wrong: pass the API's REPORTS_SMTP_TOKEN in -key-file or " + envKey)
	case err != nil:
		return err
	}

	if s.json {
		return s.printJSON(raw)
	}

	s.println(fmt.Sprintf("Reports: %d stored, %d already known, %d skipped.", counts.Stored, counts.Duplicates, counts.Skipped))
	return nil
}
