package nats

import (
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	natsgo "github.com/nats-io/nats.go"

	"github.com/notifyq/notifyq"
)

// DefaultAckTimeout is the default value of Config.AckTimeout.
const DefaultAckTimeout = 10 * time.Second

const (
	maxPrefixBytes     = 255
	maxStreamNameBytes = 255
)

// Config configures a Publisher. Only URL is required. Printing a Config omits the credentials.
type Config struct {
	// URL is a comma-separated list of servers, such as nats://host:4222. The schemes tls, ws and wss are also
	// supported. Each URL may include a username and password, or a token. A server without a login uses that of
	// Options, or else the first in the list. If one server has TLS, all do, as in tls://user:password@a,b.
	URL string `json:"-"`

	// Options are extra connection options, such as nats.UserCredentials, nats.RootCAs or nats.ReconnectWait. They
	// cannot override the settings listed under Connection in the package documentation. Handlers must not block. If
	// a nats.ErrorHandler is set, it receives server errors instead of Logger.
	Options []natsgo.Option `json:"-"`

	// SubjectPrefix is an optional prefix of at most 255 bytes for every subject. Include the trailing dot, as in
	// "shop.events.".
	SubjectPrefix string

	// Subject returns an event's subject, without SubjectPrefix. It must be deterministic, or retries may not be
	// deduplicated. The default returns the topic.
	Subject func(e notifyq.Event) string `json:"-"`

	// Stream is the name of the expected stream, at most 255 bytes. Events whose subject matches a different stream
	// are rejected. By default any stream is accepted.
	Stream string

	// AckTimeout limits the wait for an acknowledgement. The default is 10 s. Keep AckTimeout plus the relay's
	// backoff below the stream's duplicate window (2 min by default), or a retry may be stored twice.
	AckTimeout time.Duration

	// Logger receives connection changes and server errors, such as missing permissions. URLs are never logged, and
	// subjects appear only within server errors. The default is slog.Default().
	Logger *slog.Logger `json:"-"`
}

// String returns the server URLs without credentials.
func (c Config) String() string {
	servers, _ := parseServers(c.URL)
	var names []string
	for _, u := range servers {
		names = append(names, u.Scheme+"://"+u.Host)
	}
	return strings.Join(names, ",")
}

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (c Config) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

func (c Config) validate() error {
	if _, err := parseServers(c.URL); err != nil {
		return err
	}

	switch {
	case len(c.SubjectPrefix) > maxPrefixBytes:
		return invalid("SubjectPrefix", "must be at most 255 bytes")
	case checkSubject(c.SubjectPrefix+"x") != nil:
		return invalid("SubjectPrefix", "must be tokens separated by dots, without spaces, control characters, * and >")
	case len(c.Stream) > maxStreamNameBytes || strings.ContainsFunc(c.Stream, notInStreamName):
		return invalid("Stream", `must be at most 255 bytes, without spaces, control characters, . * > / and \`)
	case c.AckTimeout < 0:
		return invalid("AckTimeout", "must not be negative")
	}

	return nil
}

// parseServers parses a server list as the client does. Its errors never quote it.
func parseServers(list string) ([]*url.URL, error) {
	if list == "" {
		return nil, invalid("URL", "is required")
	}

	var servers []*url.URL
	scheme := "nats"
	for server := range strings.SplitSeq(list, ",") {
		server = strings.TrimSpace(server)
		if !strings.Contains(server, "://") {
			server = scheme + "://" + server
		}

		u, err := url.Parse(server)
		if err != nil {
			return nil, invalid("URL", "is malformed; special characters in user and password must be percent-encoded")
		}

		switch u.Scheme {
		case "nats", "tls", "ws", "wss":
		default:
			return nil, invalid("URL", "must begin with nats://, tls://, ws:// or wss://")
		}

		if u.Hostname() == "" {
			return nil, invalid("URL", "must include a host for every server")
		}

		servers = append(servers, u)
		scheme = servers[0].Scheme
	}

	return servers, nil
}

// shareLogin makes the first login in the URL the default for all servers, unless the options have one.
func (c Config) shareLogin(o *natsgo.Options) error {
	if o.User != "" || o.Token != "" || o.Nkey != "" || o.UserInfo != nil || o.TokenHandler != nil || o.UserJWT != nil {
		return nil
	}

	servers, _ := parseServers(c.URL) // New has validated it
	first := slices.IndexFunc(servers, func(server *url.URL) bool { return server.User != nil })
	if first < 0 {
		return nil
	}

	login := servers[first].User
	if password, ok := login.Password(); ok {
		return natsgo.UserInfo(login.Username(), password)(o)
	}
	return natsgo.Token(login.Username())(o)
}

func notInStreamName(r rune) bool {
	return unicode.IsSpace(r) || unicode.IsControl(r) || strings.ContainsRune(`.*>/\`, r)
}

func invalid(field, rule string) error {
	return &notifyq.InvalidError{Field: "nats " + field, Rule: rule}
}
