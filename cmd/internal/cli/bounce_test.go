package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestBounceExitCodesKeepMailThatWasNotRecorded(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	const mail = "From: a@example.com\n\nText"
	for response, want := range map[string]struct {
		code int
		text string
	}{
		`{"stored":1}`:  {0, "1 stored"},
		`{"skipped":1}`: {0, "1 skipped"},
		`{"status":400,"code":"invalid_request","detail":"Not mail."}`:   {65, "Not mail."},
		`{"status":401,"code":"unauthorized"}`:                           {75, "REPORTS_SMTP_TOKEN"},
		`{"status":404,"code":"not_found"}`:                              {75, "REPORTS_SMTP_TOKEN"},
		`{"status":503,"code":"database_unavailable","detail":"Retry."}`: {75, "Retry."},
	} {
		f := newFake(t, map[string]string{"POST /reports/smtp": response})
		stdin := strings.NewReader(mail + strings.Repeat(" ", maxReportMailBytes) + "not sent")
		got := f.call(t, Program{Args: []string{"bounce"}, Stdin: stdin})
		require.Equal(t, want.code, got.code, response)
		require.Contains(t, got.out+got.err, want.text)
		require.Equal(t, []string{"POST /reports/smtp " + mail}, f.requests())
		require.Zero(t, stdin.Len())
	}
}
