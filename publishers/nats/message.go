package nats

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

// Message headers. The event ID is sent in Nats-Msg-Id.
const (
	HeaderTopic = "Notifyq-Topic"
	HeaderKey   = "Notifyq-Key" // absent if the event has no key
)

// MaxSubjectBytes is the maximum subject length. It keeps protocol lines below the server's default limit of 4,096
// bytes, above which the server disconnects.
const MaxSubjectBytes = 512

// Validation errors. They contain no event data.
var (
	errSubjectLength   = errors.New("the subject must be 1 to 512 bytes")
	errSubjectToken    = errors.New("the subject must not have leading, trailing or consecutive dots")
	errSubjectChars    = errors.New("the subject must be UTF-8 without spaces or control characters")
	errSubjectWildcard = errors.New("the subject must not have a wildcard, * or >")
	errSubjectReserved = errors.New("the subject must not begin with the reserved prefix $ or _INBOX")
	errTopicHeader     = errors.New("the topic must be UTF-8 without control characters or surrounding spaces")
	errKeyHeader       = errors.New("the key must be UTF-8 without control characters or surrounding spaces")
)

// buildMessage builds the message for an event.
func (p *Publisher) buildMessage(event notifyq.Event, to route) (*natsgo.Msg, error) {
	subject := to.subject
	if err := checkSubject(subject); err != nil {
		return nil, err
	}

	// A topic such as $JS.API.STREAM.DELETE.x would be a command. Only the operator's prefix may select such subjects,
	// for example "$KV.bucket.".
	if isReserved(subject) && !isReserved(p.cfg.SubjectPrefix) {
		return nil, errSubjectReserved
	}
	if !isHeaderSafe(event.Topic) {
		return nil, errTopicHeader
	}
	if !isHeaderSafe(event.Key) {
		return nil, errKeyHeader
	}
	if rule := eventheader.Check(event.Headers); rule != "" {
		return nil, fmt.Errorf("the headers %s", rule)
	}

	return &natsgo.Msg{Subject: subject, Header: headerOf(&event, to), Data: event.Body}, nil
}

func headerOf(event *notifyq.Event, to route) natsgo.Header {
	const ownHeaders = 6

	// The values share one allocation.
	header := make(natsgo.Header, ownHeaders+len(event.Headers))
	values := make([]string, 0, ownHeaders+len(event.Headers))
	set := func(name, value string) {
		values = append(values, value)
		header[name] = slices.Clip(values[len(values)-1:])
	}

	set(jetstream.MsgIDHeader, event.ID.String())
	set(HeaderTopic, event.Topic)

	for name, value := range event.Headers {
		set(name, value)
	}
	for name, value := range eventheader.Optional(event.Tenant, event.CreatedAt) {
		set(name, quoteIfNeeded(value))
	}
	if event.Key != "" {
		set(HeaderKey, event.Key)
	}
	if to.stream != "" {
		set(jetstream.ExpectedStreamHeader, to.stream)
	}
	return header
}

// quoteIfNeeded returns a JSON string for a value that clients would trim, or that could be mistaken for such a string.
func quoteIfNeeded(value string) string {
	if isHeaderSafe(value) && strings.TrimSpace(value) == value && !strings.HasPrefix(value, `"`) {
		return value
	}

	quoted, _ := json.Marshal(value) // a string cannot fail
	return string(quoted)
}

// shrink returns msg with one optional header fewer, or nil if it has none. The time goes first, so a time without a tenant
// means that the event has none.
func shrink(msg *natsgo.Msg) *natsgo.Msg {
	for _, name := range []string{eventheader.CreatedAt, eventheader.Tenant} {
		if _, found := msg.Header[name]; found {
			header := maps.Clone(msg.Header)
			delete(header, name)
			return &natsgo.Msg{Subject: msg.Subject, Header: header, Data: msg.Data}
		}
	}
	return nil
}

// checkSubject is stricter than the client, which rejects only white space, and the server, which accepts anything
// unless in pedantic mode.
func checkSubject(subject string) error {
	if subject == "" || len(subject) > MaxSubjectBytes {
		return errSubjectLength
	}

	for token := range strings.SplitSeq(subject, ".") {
		if token == "" {
			return errSubjectToken
		}
	}

	if !utf8.ValidString(subject) {
		return errSubjectChars
	}

	for _, r := range subject {
		switch {
		case unicode.IsSpace(r) || unicode.IsControl(r):
			return errSubjectChars
		case r == '*' || r == '>':
			return errSubjectWildcard
		}
	}
	return nil
}

func isReserved(subject string) bool {
	return strings.HasPrefix(subject, "$") || strings.HasPrefix(subject, "_INBOX.")
}

// isHeaderSafe reports whether s arrives unchanged: the client trims header values and turns line endings into
// spaces.
func isHeaderSafe(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl) && strings.Trim(s, " ") == s
}
