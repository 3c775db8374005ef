package aws

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

const (
	maxAttributes         = 10
	maxAttributeNameBytes = 256
	attributeType         = "String"
)

var (
	attributeNameForm = lazyregexp.New(`^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$`)
	reservedName      = lazyregexp.New(`(?i)^(aws\.|amazon\.|notifyq-)`)
)

var (
	errNoID          = errors.New("aws: the event has no ID")
	errEmptyBody     = errors.New("aws: the body must not be empty")
	errBinaryBody    = errors.New("aws: the body has invalid UTF-8 or a character that AWS forbids; add body=base64 to the URL")
	errAttributeText = errors.New("aws: the topic, key, tenant or a header has invalid UTF-8 or a character that AWS forbids")
	errReservedName  = errors.New("aws: a header's name must not begin with AWS., Amazon. or Notifyq-")
	errAttributeName = errors.New("aws: a header's name must have up to 256 letters, digits, '_', '-' and '.', " +
		"with no dot at either end or beside another dot")
)

// message is an event in the form of SQS and SNS. It shares no memory with the event's body or map.
type message struct {
	target     string // the name of the queue or SNS topic
	body       string
	attributes map[string]string

	// These are empty unless the target is FIFO.
	groupID         string
	deduplicationID string
}

// newMessage fails if AWS cannot carry e unchanged. It does not leave the rules to AWS, because SNS accepts messages that it then
// cannot deliver, and JSON replaces invalid UTF-8.
func (s *settings) newMessage(e notifyq.Event) (*message, error) {
	if e.ID == uuid.Nil { // FIFO would take all such events for duplicates
		return nil, errNoID
	}

	body, err := s.encodeBody(e.Body)
	if err != nil {
		return nil, err
	}

	attributes, err := attributesOf(e)
	if err != nil {
		return nil, err
	}

	m := &message{target: s.targetOf(e.Topic), body: body, attributes: attributes}
	if err := m.fit(s.maxBytes); err != nil {
		return nil, err
	}

	if strings.HasSuffix(m.target, fifoSuffix) {
		m.groupID = groupOf(e)
		m.deduplicationID = e.ID.String()
	}
	return m, nil
}

func (s *settings) encodeBody(body []byte) (string, error) {
	if len(body) == 0 {
		return "", errEmptyBody
	}
	if s.base64 {
		return base64.StdEncoding.EncodeToString(body), nil
	}

	text := string(body)
	if !isText(text) {
		return "", errBinaryBody
	}
	return text, nil
}

func attributesOf(e notifyq.Event) (map[string]string, error) {
	attributes := map[string]string{"Notifyq-Id": e.ID.String(), "Notifyq-Topic": e.Topic, "Notifyq-Key": e.Key}
	maps.Insert(attributes, eventheader.Optional(e.Tenant, e.CreatedAt))

	for name, value := range e.Headers {
		switch {
		case value == "":
			continue
		case reservedName.MatchString(name):
			return nil, errReservedName
		case len(name) > maxAttributeNameBytes || !attributeNameForm.MatchString(name):
			return nil, errAttributeName
		}
		attributes[name] = value
	}

	for name, value := range attributes {
		if !isText(value) {
			return nil, errAttributeText
		}
		if value == "" {
			delete(attributes, name)
		}
	}
	return attributes, nil
}

// isText reports whether text has only the characters of XML 1.0. Valid UTF-8 has no surrogates.
func isText(text string) bool {
	isForbidden := func(r rune) bool {
		return (r < ' ' && r != '\t' && r != '\n' && r != '\r') || r == 0xFFFE || r == 0xFFFF
	}
	return utf8.ValidString(text) && !strings.ContainsFunc(text, isForbidden)
}

// fit omits the event's time if the message has no room for it. It never omits the tenant, which a consumer may need for isolation.
func (m *message) fit(maxBytes int) error {
	if len(m.attributes) > maxAttributes || m.size() > maxBytes {
		delete(m.attributes, eventheader.CreatedAt)
	}

	if count := len(m.attributes); count > maxAttributes {
		const format = "aws: the event's ID, topic, key, tenant and headers need %d attributes, and a message can have %d"
		return fmt.Errorf(format, count, maxAttributes)
	}
	if size := m.size(); size > maxBytes {
		return fmt.Errorf("aws: the message is too large: it has %d bytes with its attributes, and max_message_bytes is %d", size, maxBytes)
	}
	return nil
}

// size counts as AWS does.
func (m *message) size() int {
	size := len(m.body)
	for name, value := range m.attributes {
		size += len(name) + len(attributeType) + len(value)
	}
	return size
}

func (m *message) attributeNames() []string { return slices.Sorted(maps.Keys(m.attributes)) }

// groupOf hashes, because a group's ID has at most 128 ASCII characters. The length keeps the tenant ab with the key c apart from
// the tenant a with the key bc. Changing the result would break the order of keys during an upgrade.
func groupOf(e notifyq.Event) string {
	if e.Key == "" {
		return e.ID.String()
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%d:%s%s", len(e.Tenant), e.Tenant, e.Key)))
}
