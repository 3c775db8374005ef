package email

import (
	"bytes"
	"strings"

	"github.com/notifyq/notifyq"
)

// maxUnsubscribeBytes is the longest header value that Amazon SES accepts.
const maxUnsubscribeBytes = 870

// addUnsubscribe adds the headers of RFC 8058, which allows only one web address. A web address in the payload's own header
// therefore takes precedence, and a mailto address is kept as an alternative.
func (m *Message) addUnsubscribe(link string) {
	own := m.Headers["List-Unsubscribe"]
	if strings.Contains(strings.ToLower(own), "<http") {
		return
	}

	value := "<" + link + ">"
	both := value + ", " + own
	if strings.HasPrefix(own, "<") && len(both) <= maxUnsubscribeBytes {
		value = both
	}

	if m.Headers == nil {
		m.Headers = map[string]string{}
	}
	m.Headers["List-Unsubscribe"] = value
	m.Headers["List-Unsubscribe-Post"] = "List-Unsubscribe=One-Click"
}

// hasUnsubscribeLink reports whether the headers or the payload contain the recipient's unsubscribe link.
func (m *Message) hasUnsubscribeLink(d notifyq.Delivery) bool {
	link := d.UnsubscribeURL
	if link == "" {
		return false
	}
	return strings.Contains(m.Headers["List-Unsubscribe"], link) || bytes.Contains(d.Payload, []byte(link))
}
