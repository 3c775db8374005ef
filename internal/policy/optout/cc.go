package optout

import (
	"bytes"
	"strings"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// CCRule is why a mail with a cc is refused if its body needs the link.
const CCRule = "must not be combined with an unsubscribe link, which would let the cc readers change the recipient's preferences; " +
	"send each reader their own mail, or print the link inside {{with .UnsubscribeURL}}"

// CCWarning is the warning of such a mail that was already stored.
const CCWarning = "the unsubscribe link was left out, because the mail has a cc"

// HasCC reports whether a payload has a cc address. Such a mail gets no link, because every reader could use it. A bcc does not
// count, because it is usually the sender's archive.
//
// The payload need not be valid. An SMS or a push message has no cc, even if it shares its payload with a mail.
func HasCC(channel string, payload []byte) bool {
	if store.Covers("SMS", channel) || store.Covers("PUSH", channel) {
		return false
	}
	if !mayHaveCC(payload) || !strictjson.Valid(payload) {
		return false
	}
	return namesCC(payload) || namesCC(strictjson.Member(payload, "headers")) // a gateway may accept the header
}

// mayHaveCC spares most payloads the parser. It searches for quotes, because they are rare in an attachment.
func mayHaveCC(payload []byte) bool {
	for before := range bytes.SplitSeq(payload, []byte(`"`)) {
		if bytes.EqualFold(before[max(len(before)-2, 0):], []byte("cc")) {
			return true
		}
	}
	return bytes.Contains(payload, []byte(`\u0063`))
}

func namesCC(object []byte) bool {
	for name, value := range strictjson.Members(object) {
		hasAddress := bytes.Contains(value, []byte("@")) || bytes.Contains(value, []byte(`\u0040`))
		if hasAddress && strings.EqualFold(name, "cc") {
			return true
		}
	}
	return false
}
