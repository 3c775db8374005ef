package smtp

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// refusedCopy is a cc or bcc address that the server refused.
type refusedCopy struct {
	field   string
	address string
	reply   *ReplyError
}

// isHardBounce reports whether the refusal proves that the mailbox does not exist.
func (r refusedCopy) isHardBounce(known *replyHistory) bool {
	err := classify(r.reply, "", 0)
	if notifyq.SuppressionOf(err) == "" {
		return false
	}
	return r.reply.hasEnhancedCode() || known.admits(r.address)
}

// receipt describes the accepted message. The warning names every refused field before quoting the first reply, so
// that truncation does not hide a field.
func (m *outgoingEmail) receipt(queueID string, refused []refusedCopy, known *replyHistory) notifyq.Receipt {
	var bounced []string
	if len(refused) > 0 {
		fields := make([]string, len(refused))
		for i, r := range refused {
			fields[i] = r.field + " (" + r.reply.code() + ")"
			if r.isHardBounce(known) {
				bounced = append(bounced, r.address)
			}
		}
		m.Warn("the server refused " + strings.Join(fields, ", ") + ": " + refused[0].reply.line())
	}

	return notifyq.Receipt{
		ProviderID: cmp.Or(queueID, "<"+m.id+">"),
		Warning:    m.Warning,
		Bounced:    strings.Join(bounced, " "),
	}
}

const redactedAddress = "[recipient]"

// redact removes recipient and reply addresses from text.
func (m *outgoingEmail) redact(text string) string {
	patterns := []string{m.rawRecipient}
	for _, to := range m.Recipients() {
		patterns = mailsyntax.AppendSpellings(patterns, to)
	}

	for _, to := range m.ReplyTo {
		patterns = mailsyntax.AppendSpellings(patterns, to.Email)
	}

	for i, text := range patterns {
		patterns[i] = regexp.QuoteMeta(text)
	}

	addresses := regexp.MustCompile("(?i)" + strings.Join(patterns, "|"))
	addresses.Longest()
	return addresses.ReplaceAllLiteralString(text, redactedAddress)
}
