// Package webhookhttp builds the headers of a webhook request and interprets its response. The operator's publisher and the relay
// for tenants' endpoints share it.
package webhookhttp

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/signature"
)

// Headers that the standard does not define.
const (
	HeaderEventID = "X-Webhook-Event-Id"
	HeaderTopic   = "X-Webhook-Topic"
	HeaderKey     = "X-Webhook-Key"
)

const headerUserAgent = "User-Agent"

// The defaults of the headers Content-Type and User-Agent.
const (
	DefaultContentType = "application/json"
	DefaultUserAgent   = "notifyq"
)

var errTopic = errors.New("webhook: the topic is not a valid header value")

// Attempt is one request for an event.
type Attempt struct {
	ID    string
	Topic string
	Key   string // optional
	At    time.Time
	Body  []byte

	ContentType string
	UserAgent   string
}

// Header returns notifyq's headers, with a signature for each key.
func (a *Attempt) Header(keys []signature.Key) (http.Header, error) {
	if !IsHeaderSafe(a.Topic) {
		return nil, errTopic
	}

	header := http.Header{
		eventheader.ContentType: {a.ContentType},
		headerUserAgent:         {a.UserAgent},
		HeaderEventID:           {a.ID},
		HeaderTopic:             {a.Topic},
		// Writing to the map directly keeps the standard's header case over HTTP/1.1, for receivers
		// that are case-sensitive.
		signature.HeaderID:        {a.ID},
		signature.HeaderTimestamp: {a.timestamp()},
		signature.HeaderSignature: {signature.Sign(keys, a.ID, a.At, a.Body)},
	}

	if IsHeaderSafe(a.Key) {
		header[HeaderKey] = []string{a.Key}
	}
	return header, nil
}

func (a *Attempt) timestamp() string { return strconv.FormatInt(a.At.Unix(), 10) }

// Replace sets the given headers, which replace those with the same name in any letter case. Names keep their spelling.
func Replace(header http.Header, given map[string]string) {
	for name, value := range given {
		for old := range header {
			if strings.EqualFold(old, name) {
				delete(header, old)
			}
		}

		if strings.EqualFold(name, eventheader.ContentType) || strings.EqualFold(name, headerUserAgent) {
			name = http.CanonicalHeaderKey(name) // beside another spelling, net/http would add its own User-Agent
		}
		header[name] = []string{value}
	}
}

// IsHeaderSafe reports whether text survives unchanged as a header value.
func IsHeaderSafe(text string) bool {
	if text == "" || text != strings.TrimSpace(text) || !utf8.ValidString(text) {
		return false
	}
	return !strings.ContainsFunc(text, unicode.IsControl)
}
