package httpprovider

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/signature"
	"github.com/notifyq/notifyq/message"
)

// Default values of Config fields.
const (
	DefaultUserAgent      = "notifyq"
	DefaultConnectTimeout = 5 * time.Second
	DefaultMaxIdle        = 100
)

// maxURLBytes is what servers and proxies commonly accept.
const maxURLBytes = 2048

// Config configures a Provider. Only URL is required. Printing a Config omits the headers and the URL's credentials,
// path and query.
type Config struct {
	// URL is the http or https endpoint. It must have a host, no fragment, and at most 2,048 bytes. Its credentials,
	// path and query are treated as secret.
	URL string `json:"-"`

	// Header holds extra headers for every request, such as Authorization. It must not set Content-Type,
	// Content-Length, Idempotency-Key, Host, User-Agent, Traceparent or connection headers. It must not set
	// Authorization if URL contains credentials.
	Header http.Header `json:"-"`

	// Secrets enables Standard Webhooks signatures, which notifyq.VerifyWebhook verifies. List up to 10 secrets,
	// newest first. Each is 24 to 64 random bytes in standard base64, with an optional "whsec_" prefix. By default
	// requests are unsigned.
	Secrets []string `json:"-"`

	// RawBody sends the payload alone as the request's body, without the recipient and the other members of the envelope.
	RawBody bool

	// UserAgent is the User-Agent header. The default is "notifyq".
	UserAgent string

	// ConnectTimeout limits DNS lookup plus connecting and, separately, the TLS handshake. The default is 5 s.
	ConnectTimeout time.Duration

	// MaxIdle is the maximum number of idle connections. Set it to at least the delivery concurrency to avoid
	// reconnecting under load. The default is 100.
	MaxIdle int

	// TLS overrides the default TLS configuration (system roots, TLS 1.2 or later) and requires an https URL. A zero
	// MinVersion means TLS 1.2; lower versions are an error.
	TLS *tls.Config

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	// ConnectTimeout and MaxIdle do not apply to it, and TLS must be nil.
	Transport http.RoundTripper `json:"-"`

	// Senders extends the lists that notifyq.TenantSenders stores. If a tenant has a stored list, an EMAIL payload with an
	// unlisted from fails permanently. Other payloads reach the gateway unchecked.
	Senders *message.Senders `json:"-"`
}

// String returns the scheme and host of the URL.
func (c Config) String() string {
	u, err := url.Parse(c.URL)
	if err != nil {
		return name
	}
	if u.Host == "" {
		return name
	}
	return u.Scheme + "://" + u.Host
}

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (c Config) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

func (c Config) withDefaults() Config {
	c.UserAgent = cmp.Or(c.UserAgent, DefaultUserAgent)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, DefaultConnectTimeout)
	c.MaxIdle = cmp.Or(c.MaxIdle, DefaultMaxIdle)
	return c
}

// parseURL parses the URL. Its errors omit the URL, because any part may be secret.
func (c Config) parseURL() (*url.URL, error) {
	if c.URL == "" {
		return nil, invalid("URL", "is required")
	}
	if len(c.URL) > maxURLBytes {
		return nil, invalid("URL", "must be at most 2,048 bytes")
	}

	u, err := url.Parse(c.URL)
	if err != nil { // the parser's own error quotes the URL
		return nil, invalid("URL", "is malformed; special characters in user and password must be percent-encoded")
	}

	switch {
	case u.Scheme != "https" && u.Scheme != "http":
		return nil, invalid("URL", "must begin with https:// or http://")
	case u.Opaque != "" || u.Hostname() == "":
		return nil, invalid("URL", "must include a host")
	case strings.Contains(c.URL, "#"):
		return nil, invalid("URL", "must not have a fragment; percent-encode # in a password")
	case !validPort(u):
		return nil, invalid("URL", "must have a port from 1 to 65535, or none")
	case u.User != nil && u.Scheme == "http" && !httpclient.IsLoopback(u.Hostname()):
		return nil, invalid("URL", "must begin with https:// if it contains credentials, so that they are not sent in cleartext")
	}

	u.RawQuery = httpclient.EncodeQuery(u.RawQuery)
	return u, nil
}

func validPort(u *url.URL) bool {
	if u.Port() == "" {
		return !strings.HasSuffix(u.Host, ":")
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return err == nil && port > 0
}

// reservedHeaders are the headers that the provider or the transport sets.
var reservedHeaders = []string{
	"Connection", "Content-Encoding", "Content-Length", "Content-Type", "Expect", "Host", "Idempotency-Key", "Keep-Alive",
	"Proxy-Connection", "Te", "Traceparent", "Trailer", "Transfer-Encoding", "Upgrade", "User-Agent",
}

// signatureHeaders are the headers of a signature.
var signatureHeaders = []string{signature.HeaderID, signature.HeaderTimestamp, signature.HeaderSignature}

// validate returns the first invalid field. It does not check URL.
func (c Config) validate() error {
	switch {
	case c.UserAgent != "" && !isHeaderSafe(c.UserAgent):
		return invalid("UserAgent", "must be printable ASCII without leading or trailing spaces")
	case c.ConnectTimeout < 0:
		return invalid("ConnectTimeout", "must not be negative")
	case c.Transport != nil && c.TLS != nil:
		return invalid("TLS", "must be nil when Transport is set")
	case c.MaxIdle < 0:
		return invalid("MaxIdle", "must not be negative")
	}

	if err := c.validateHeader(); err != nil {
		return err
	}
	if rule := httpclient.BrokenTLSRule(c.URL, c.TLS); rule != "" {
		return invalid("TLS", rule)
	}
	return nil
}

func (c Config) validateHeader() error {
	for name, values := range c.Header {
		if !httpguts.ValidHeaderFieldName(name) {
			return invalid("Header", "must have names of letters, digits and '-'")
		}
		if slices.Contains(reservedHeaders, http.CanonicalHeaderKey(name)) {
			return invalid("Header", "must not set "+http.CanonicalHeaderKey(name))
		}
		if len(c.Secrets) > 0 && slices.Contains(signatureHeaders, strings.ToLower(name)) {
			return invalid("Header", "must not set "+strings.ToLower(name)+" when Secrets is set")
		}

		for _, value := range values {
			if !httpguts.ValidHeaderFieldValue(value) {
				return invalid("Header", "must have values without control characters")
			}
		}
	}
	return nil
}

// isHeaderSafe reports whether text is printable ASCII without surrounding spaces.
func isHeaderSafe(text string) bool {
	unprintable := func(r rune) bool { return r < ' ' || r > '~' }
	return text == strings.TrimSpace(text) && !strings.ContainsFunc(text, unprintable)
}

func invalid(field, rule string) error {
	return &notifyq.InvalidError{Field: "http " + field, Rule: rule}
}
