package reports

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/notifyq/notifyq"
)

// Servers name such an address with or without its quotes, even within one mail.
func TestBounceOfAnAddressThatNeedsQuotes(t *testing.T) {
	t.Parallel()
	const quoted = `"first..last"@example.jp`
	const bare = "first..last@example.jp"

	for name, mail := range map[string]string{
		"quoted":       changedDSN("ann@example.com", quoted),
		"bare":         changedDSN("ann@example.com", bare),
		"both":         changedDSN("ann@example.com", quoted+"\nOriginal-Recipient: rfc822;"+bare),
		"quoted qmail": strings.ReplaceAll(qmailBounce, "ann@example.com", quoted),
		"quoted Exim":  strings.ReplaceAll(eximBounce, "ann@example.com", quoted),
	} {
		reports := must(ParseMail(strings.NewReader(mail)))
		if assert.Len(t, reports, 1, name) {
			assert.Equal(t, notifyq.ReportBounced, reports[0].Kind, name)
			assert.Equal(t, quoted, reports[0].Address, name)
		}
	}
}
