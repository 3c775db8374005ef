package smtp

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/notifyq/notifyq"
)

// recipient is an address in the envelope.
type recipient struct {
	address string
	field   string // such as "cc[0]"; empty for the job's recipient
}

// envelope returns the addresses for RCPT, starting with the job's recipient.
func (m *message) envelope() []recipient { return []recipient{{address: m.recipient}} }

// refusedCopy is a cc or bcc address that the server refused.
type refusedCopy struct {
	field string
	reply *ReplyError
}

// receipt describes the accepted message. The warning names every refused field before quoting the first reply, so
// that truncation does not hide a field.
func (m *message) receipt(queueID string, refused []refusedCopy) notifyq.Receipt {
	receipt := notifyq.Receipt{ProviderID: cmp.Or(queueID, m.id)}
	if len(refused) == 0 {
		return receipt
	}
	fields := make([]string, len(refused))
	for i, r := range refused {
		fields[i] = r.field + " (" + r.reply.code() + ")"
	}
	receipt.Warning = "smtp: the server refused " + strings.Join(fields, ", ") + ": " + refused[0].reply.line()
	return receipt
}

// redact removes the recipients' addresses from text.
func (m *message) redact(text string) string {
	patterns := []string{regexp.QuoteMeta(m.given)}
	for _, to := range m.envelope() {
		patterns = append(patterns, regexp.QuoteMeta(to.address))
	}
	addresses := regexp.MustCompile("(?i)" + strings.Join(patterns, "|"))
	addresses.Longest()
	return addresses.ReplaceAllLiteralString(text, "[recipient]")
}
