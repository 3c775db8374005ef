// Package signature signs and verifies webhook requests with the symmetric scheme of Standard Webhooks 1.0.0: "v1,"
// followed by the base64 HMAC-SHA256 of "id.timestamp.body".
package signature

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"
)

// Header names, as spelled in the standard.
const (
	HeaderID        = "webhook-id"
	HeaderTimestamp = "webhook-timestamp"
	HeaderSignature = "webhook-signature"
)

// version is the prefix of this scheme's signatures.
const version = "v1,"

// Sign returns the value of the signature header: one signature per key, in order. The time is truncated to seconds.
func Sign(keys []Key, id string, at time.Time, body []byte) string {
	timestamp := strconv.FormatInt(at.Unix(), 10)
	signatures := make([]string, len(keys))
	for i, key := range keys {
		signatures[i] = version + base64.StdEncoding.EncodeToString(key.sum(id, timestamp, body))
	}
	return strings.Join(signatures, " ")
}

// Message is a request as it was received.
type Message struct {
	ID         string
	Timestamp  string
	Signatures string
	Body       []byte
}

// HeaderError is an error of [Verify] that concerns one header.
type HeaderError struct {
	Header string
	Rule   string
}

func (e *HeaderError) Error() string { return e.Header + " " + e.Rule }

// Verify checks that the message was signed with one of the keys, within tolerance of now. Its errors state the
// violated rule and never contain received data.
func Verify(keys []Key, m Message, now time.Time, tolerance time.Duration) error {
	switch {
	case m.ID == "":
		return &HeaderError{Header: HeaderID, Rule: "is missing"}
	case m.Timestamp == "":
		return &HeaderError{Header: HeaderTimestamp, Rule: "is missing"}
	case m.Signatures == "":
		return &HeaderError{Header: HeaderSignature, Rule: "is missing"}
	case strings.Contains(m.ID, "."):
		// Otherwise ID "a.1" at time 2, and ID "a" at time 1 with a body that starts with "2.", would sign the same text.
		return &HeaderError{Header: HeaderID, Rule: "must not contain a dot"}
	}

	at, ok := parseTimestamp(m.Timestamp)
	if !ok {
		return &HeaderError{Header: HeaderTimestamp, Rule: "must be a Unix timestamp in seconds"}
	}

	// The signature is checked first, so that only a sender with a valid key learns about clock skew.
	if !matches(keys, m) {
		return errors.New("no signature matches")
	}

	switch age := now.Sub(at); {
	case age > tolerance:
		return &HeaderError{Header: HeaderTimestamp, Rule: "is too old"}
	case age < -tolerance:
		return &HeaderError{Header: HeaderTimestamp, Rule: "is too far in the future"}
	}
	return nil
}

// maxTimestampDigits reaches the year 33658.
const maxTimestampDigits = 12

// parseTimestamp accepts only the canonical form.
func parseTimestamp(text string) (time.Time, bool) {
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return time.Time{}, false
	}
	if seconds < 0 || len(text) > maxTimestampDigits || strconv.FormatInt(seconds, 10) != text {
		return time.Time{}, false
	}
	return time.Unix(seconds, 0), true
}

// matches compares every signature with every key. Its duration does not depend on which one matches.
func matches(keys []Key, m Message) bool {
	sums := make([][]byte, len(keys))
	for i, key := range keys {
		sums[i] = key.sum(m.ID, m.Timestamp, m.Body)
	}

	matched := false
	for word := range strings.FieldsSeq(m.Signatures) {
		encoded, ok := strings.CutPrefix(word, version)
		if !ok {
			continue // another signature scheme
		}

		got, err := base64.StdEncoding.Strict().DecodeString(encoded)
		if err != nil {
			continue
		}

		for _, sum := range sums {
			matched = hmac.Equal(got, sum) || matched
		}
	}

	return matched
}

func (k Key) sum(id, timestamp string, body []byte) []byte {
	mac := hmac.New(sha256.New, k.raw)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return mac.Sum(nil)
}
