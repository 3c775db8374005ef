// Package eventheader has the rules for the headers of an event. A header that passes arrives unchanged over HTTP, NATS, AMQP
// and Kafka. The SQL function publish repeats these rules.
package eventheader

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/wire/traceparent"
)

// Headers that notifyq interprets.
const (
	ContentType = "Content-Type"
	Trace       = "traceparent"
)

// Headers that Optional returns.
const (
	Tenant    = "Notifyq-Tenant"
	CreatedAt = "Notifyq-Created-At"
)

const (
	maxHeaders = 32
	maxBytes   = 8 << 10

	// These are AMQP's limits.
	maxNameBytes        = 128
	maxContentTypeBytes = 255
)

// Reserved lists the names that a publisher sets or that control a transport. A trailing "*" matches any suffix.
func Reserved() []string { return slices.Clone(reserved) }

// controlsHTTP lists the names that control HTTP or its proxies.
var controlsHTTP = []string{
	"accept-encoding", "connection", "content-length", "expect", "forwarded", "host", "http2-settings", "keep-alive", "proxy",
	"proxy-*", "te", "trailer", "transfer-encoding", "upgrade", "x-forwarded-*", "x-http-method*", "x-method-override",
	"x-original-url", "x-real-ip", "x-rewrite-url",
}

var reserved = slices.Concat(controlsHTTP, []string{
	// Publishers. Libraries that verify webhooks also read svix-*.
	"notifyq-*", "webhook-*", "x-webhook-*", "svix-*", "user-agent",

	// Credentials
	"authorization", "cookie",

	// NATS
	"nats-*", "kv-operation",

	// RabbitMQ and its plugins
	"bcc", "cc", "x-acquired-count", "x-death", "x-deduplication-header", "x-delay", "x-delivery-count", "x-first-death-*",
	"x-last-death-*", "x-mqtt-*", "x-opt-*", "x-received-from", "x-shovelled*", "x-stream-filter-value", "x-stream-offset",
})

// Get returns the value of a header, ignoring the case of its name.
func Get(headers map[string]string, name string) (value string, found bool) {
	for key, value := range headers {
		if strings.EqualFold(key, name) {
			return value, true
		}
	}
	return "", false
}

// WithTrace adds trace if it is a valid traceparent and headers has none. It does not modify headers.
func WithTrace(headers map[string]string, trace string) map[string]string {
	if _, given := Get(headers, Trace); given || !traceparent.Valid(trace) {
		return headers
	}

	traced := map[string]string{Trace: trace}
	maps.Copy(traced, headers)
	return traced
}

// Optional yields the headers for an event's tenant and time, if it has them. A publisher omits them from a message that fits
// the broker's limits only without them.
func Optional(tenant string, createdAt time.Time) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		if tenant != "" && !yield(Tenant, tenant) {
			return
		}
		if !createdAt.IsZero() {
			yield(CreatedAt, createdAt.UTC().Format(time.RFC3339Nano))
		}
	}
}

// Check returns the rule that headers break, or "". The rule never quotes a header.
func Check(headers map[string]string) string {
	if len(headers) == 0 {
		return ""
	}
	if rule := checkSize(headers); rule != "" {
		return rule
	}
	return checkEach(headers, reserved, checkValue)
}

func checkEach(headers map[string]string, refused []string, checkValue func(name, value string) string) string {
	seen := make(map[string]bool, len(headers))
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if rule := cmp.Or(checkName(name, refused), checkValue(name, headers[name])); rule != "" {
			return rule
		}

		lower := strings.ToLower(name)
		if seen[lower] {
			return "must not have names that differ only in case"
		}
		seen[lower] = true
	}
	return ""
}

// checkSize does not count the trace, so that an event is still valid after WithTrace.
func checkSize(headers map[string]string) string {
	var count, size int
	for name, value := range headers {
		if name == Trace && traceparent.Valid(value) {
			continue
		}
		count++
		size += len(name) + len(value)
	}

	switch {
	case count > maxHeaders:
		return "must have at most 32 entries"
	case size > maxBytes:
		return "must have at most 8192 bytes of names and values in total"
	}
	return ""
}

func checkName(name string, refused []string) string {
	if name == "" || len(name) > maxNameBytes || strings.ContainsFunc(name, isInvalidInName) {
		return "must have names of 1 to 128 letters, digits, '_', '.' and '-'"
	}
	if pattern := reservedPattern(name, refused); pattern != "" {
		return "must not have the reserved name " + pattern
	}
	return ""
}

func checkValue(name, value string) string {
	// Transports trim values, and HTTP defines no character set for them.
	if strings.ContainsFunc(value, isInvalidInValue) || strings.TrimSpace(value) != value {
		return "must have values of printable ASCII without surrounding spaces"
	}
	if strings.EqualFold(name, ContentType) && (value == "" || len(value) > maxContentTypeBytes) {
		return "must have a Content-Type of 1 to 255 bytes, or none"
	}
	return ""
}

// reservedPattern treats '_' as '-', because servers that follow CGI merge such names.
func reservedPattern(name string, refused []string) string {
	name = strings.ReplaceAll(strings.ToLower(name), "_", "-")
	for _, pattern := range refused {
		prefix, wildcard := strings.CutSuffix(pattern, "*")
		if name == pattern || (wildcard && strings.HasPrefix(name, prefix)) {
			return pattern
		}
	}
	return ""
}

func isInvalidInName(r rune) bool {
	alphanumeric := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9')
	return !alphanumeric && !strings.ContainsRune("_.-", r)
}

func isInvalidInValue(r rune) bool { return r < ' ' || r > '~' }
