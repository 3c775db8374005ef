package email

import (
	"encoding/json"
	"errors"
	"net/textproto"
	"regexp"
	"strings"

	"github.com/notifyq/notifyq/providers/internal/payload"
)

const (
	maxHeaders = 20
	// maxHeaderBytes fits a line with its name: RFC 5322 allows 998, and these are not folded.
	maxHeaderBytes = 900
)

var headerName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9-]{0,59}$`)

// ownedHeaders are set by the provider, or by servers on the way.
var ownedHeaders = map[string]bool{
	"Auto-Submitted": true, "Authentication-Results": true, "Bcc": true, "Cc": true, "Date": true, "Dkim-Signature": true,
	"From": true, "Message-Id": true, "Mime-Version": true, "Received": true, "Reply-To": true, "Return-Path": true,
	"Sender": true, "Subject": true, "To": true,
}

var errRepeated = payload.Invalid("headers", "must not repeat a name")

// parseHeaders reads the payload's further headers, List-Unsubscribe for one.
func parseHeaders(raw json.RawMessage) (map[string]string, error) {
	headers := map[string]string{}
	err := payload.EachMember(raw, func(name string, value json.RawMessage) error {
		var text *string
		if err := json.Unmarshal(value, &text); err != nil || text == nil {
			return payload.Invalid("headers", "must be a JSON object of strings")
		}
		key := textproto.CanonicalMIMEHeaderKey(name)
		switch {
		case !headerName.MatchString(name):
			return payload.Invalid("headers", "must have names of letters, digits and '-', at most 60 bytes")
		case ownedHeaders[key], strings.HasPrefix(key, "Content-"), strings.HasPrefix(key, "Resent-"), strings.HasPrefix(key, "Arc-"):
			return payload.Invalid("headers", "must not include reserved headers, such as From, To or Bcc")
		case *text == "" || len(*text) > maxHeaderBytes || !IsHeaderSafe(*text) || !IsASCII(*text):
			return payload.Invalid("headers", "must have values of printable ASCII, at most 900 bytes")
		case headers[key] != "":
			return errRepeated
		}
		headers[key] = *text
		return nil
	})
	switch {
	case errors.Is(err, payload.ErrForm):
		return nil, payload.Invalid("headers", "must be a JSON object of strings")
	case errors.Is(err, payload.ErrDuplicate):
		return nil, errRepeated
	case err == nil && len(headers) > maxHeaders:
		return nil, payload.Invalid("headers", "must have at most 20 entries")
	}
	return headers, err
}
