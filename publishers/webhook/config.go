package webhook

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"mime"
	"net/netip"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
)

// Default values of Config fields.
const (
	DefaultName           = "default"
	DefaultContentType    = webhookhttp.DefaultContentType
	DefaultUserAgent      = webhookhttp.DefaultUserAgent
	DefaultTimeout        = 15 * time.Second
	DefaultConnectTimeout = 5 * time.Second
	DefaultConcurrency    = 10
	DefaultMaxAttempts    = 10
	DefaultDisableAfter   = 5 * 24 * time.Hour
)

const (
	maxNameBytes   = 255
	maxConcurrency = 10_000
)

// Config configures a Publisher. URL and Secrets are required. Printing a Config omits the secrets and the URL's path
// and query.
type Config struct {
	// URL is the http or https endpoint. It must have a host, no credentials or fragment, and at most 2,048 bytes.
	// The path and query are treated as secret. Write an internationalized host name in xn-- form.
	URL string `json:"-"`

	// Secrets holds 1 to 10 signing secrets, newest first. Each is 24 to 64 random bytes in standard base64, with an
	// optional "whsec_" prefix. Surrounding whitespace is ignored.
	Secrets []string `json:"-"`

	// Name identifies the endpoint in the database, metrics and logs. It has at most 255 bytes and must not be
	// secret. The default is "default".
	Name string

	// ContentType is the Content-Type of events whose Headers have none. The default is application/json.
	ContentType string

	// UserAgent is the User-Agent header. The default is "notifyq".
	UserAgent string

	// Timeout limits one attempt, from DNS lookup to the end of the response. The default is 15 s. The context passed
	// to Start also applies.
	Timeout time.Duration

	// ConnectTimeout limits DNS lookup plus connecting and, separately, the TLS handshake. The default is 5 s.
	ConnectTimeout time.Duration

	// Concurrency is the maximum number of in-flight events per relay. The default is 10.
	Concurrency int

	// MaxAttempts is the number of failed attempts after which an event is no longer retried. The default is 10,
	// which spans three days with notifyq.ScheduleWebhooks. RelayConfig.Retry overrides the schedule.
	MaxAttempts int

	// DisableAfter is how long the endpoint can fail continuously before it is disabled. The default is 5 days.
	DisableAfter time.Duration

	// NeverDisable keeps a continuously failing endpoint enabled. A 410 response still disables it. DisableAfter must
	// be zero if NeverDisable is set.
	NeverDisable bool

	// AllowCIDRs lists non-public ranges to which requests are allowed, such as 10.1.0.0/16 or 127.0.0.0/8. The
	// default is none. Never set it from untrusted input.
	AllowCIDRs []netip.Prefix

	// BlockCIDRs lists up to 1,000 further ranges to block, such as the public addresses of your cluster. The default is none. If
	// an address is in both lists, the narrower range decides, and AllowCIDRs wins a tie.
	BlockCIDRs []netip.Prefix

	// TLS overrides the default TLS configuration (system roots, TLS 1.2 or later) and requires an https URL. A zero
	// MinVersion means TLS 1.2; lower versions are an error.
	TLS *tls.Config
}

// String returns the endpoint's name and the scheme and host of its URL.
func (c Config) String() string {
	u, err := url.Parse(c.URL)
	if err != nil {
		return c.name()
	}
	if u.Host == "" {
		return c.name()
	}
	return fmt.Sprintf("%s (%s://%s)", c.name(), u.Scheme, u.Host)
}

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (c Config) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

func (c Config) name() string { return cmp.Or(c.Name, DefaultName) }

// withDefaults returns c with defaults filled in.
func (c Config) withDefaults() Config {
	c.Name = c.name()
	c.ContentType = cmp.Or(c.ContentType, DefaultContentType)
	c.UserAgent = cmp.Or(c.UserAgent, DefaultUserAgent)
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, DefaultConnectTimeout)
	c.Concurrency = cmp.Or(c.Concurrency, DefaultConcurrency)
	c.MaxAttempts = cmp.Or(c.MaxAttempts, DefaultMaxAttempts)
	if !c.NeverDisable {
		c.DisableAfter = cmp.Or(c.DisableAfter, DefaultDisableAfter)
	}
	return c
}

// validate returns the first invalid field. It does not check URL or Secrets.
func (c Config) validate() error {
	switch {
	case len(c.Name) > maxNameBytes:
		return invalid("Name", "must be at most 255 bytes")
	case c.Name != "" && !webhookhttp.IsHeaderSafe(c.Name):
		return invalid("Name", "must be UTF-8 without control characters or surrounding spaces")
	case c.UserAgent != "" && (!webhookhttp.IsHeaderSafe(c.UserAgent) || !isASCII(c.UserAgent)):
		return invalid("UserAgent", "must be printable ASCII without leading or trailing spaces")
	case c.Concurrency < 0 || c.Concurrency > maxConcurrency:
		return invalid("Concurrency", "must be between 0 and 10,000")
	case c.MaxAttempts < 0 || c.MaxAttempts > notifyq.MaxAttemptsLimit:
		return invalid("MaxAttempts", fmt.Sprintf("must be between 0 and %d", notifyq.MaxAttemptsLimit))
	case c.NeverDisable && c.DisableAfter != 0:
		return invalid("DisableAfter", "must be zero with NeverDisable")
	case c.ContentType != "" && !isMediaType(c.ContentType):
		return invalid("ContentType", "must be a media type")
	case c.Timeout < 0:
		return invalid("Timeout", "must not be negative")
	case c.ConnectTimeout < 0:
		return invalid("ConnectTimeout", "must not be negative")
	case c.DisableAfter < 0:
		return invalid("DisableAfter", "must not be negative")
	}

	if field, rule := c.guard().BrokenRule(); rule != "" {
		return invalid(field, rule)
	}

	if rule := httpclient.BrokenTLSRule(c.URL, c.TLS); rule != "" {
		return invalid("TLS", rule)
	}
	return nil
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}

func isMediaType(text string) bool {
	if _, _, err := mime.ParseMediaType(text); err != nil {
		return false
	}
	return webhookhttp.IsHeaderSafe(text) && isASCII(text)
}

func invalid(field, rule string) error {
	return &notifyq.InvalidError{Field: "webhook " + field, Rule: rule}
}

func (c Config) guard() httpclient.Guard {
	return httpclient.Guard{Allow: c.AllowCIDRs, Block: c.BlockCIDRs}
}
