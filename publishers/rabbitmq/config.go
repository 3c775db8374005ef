package rabbitmq

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/internal/tlsfiles"
)

const (
	urlField = "rabbitmq URL"

	maxURLBytes  = 8192
	maxNameBytes = 255  // the length of an AMQP short string
	maxChannels  = 2047 // RabbitMQ's default channel_max
)

// Config configures a Publisher. Only URL is required. Printing a Config omits the credentials.
type Config struct {
	// URL has the broker's address, the login and the exchange, as in amqp://user:password@host:5672/vhost?exchange=events.
	// It can be up to 8,192 bytes long. The package documentation lists its parameters.
	URL string `json:"-"`

	// Logger receives connection changes and resource alarms. The URL is never logged. The default is slog.Default().
	Logger *slog.Logger `json:"-"`
}

// String returns the URL with only its address, virtual host and exchange. It is empty if the URL is invalid.
func (c Config) String() string {
	t, err := parseURL(c.URL)
	if err != nil {
		return ""
	}

	server := url.URL{Scheme: t.scheme, Host: t.address}
	vhost := strings.ReplaceAll(url.PathEscape(t.vhost), "@", "%40")
	return server.String() + "/" + vhost + "?exchange=" + url.QueryEscape(t.exchange)
}

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (c Config) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// target is a parsed URL.
type target struct {
	scheme   string
	host     string
	address  string
	vhost    string
	exchange string

	user     string
	password string
	external bool

	files      tlsfiles.Files
	serverName string

	maxChannels int
}

// parseURL replaces the client's parser, which defaults to guest at localhost and ignores unknown parameters. Its errors never
// quote the URL.
func parseURL(raw string) (*target, error) {
	if raw == "" || len(raw) > maxURLBytes {
		return nil, invalidURL("must be 1 to 8,192 bytes")
	}
	if strings.TrimSpace(raw) != raw {
		return nil, invalidURL("must not begin or end with a space or a line break")
	}

	const malformed = "is malformed; special characters in the user, password, virtual host and parameters must be percent-encoded"
	u, err := url.Parse(raw)
	if err != nil {
		return nil, invalidURL(malformed)
	}
	if u.Fragment != "" || strings.Contains(u.EscapedPath(), "@") { // part of a password would be taken for the host
		return nil, invalidURL(malformed)
	}

	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, invalidURL(malformed)
	}

	t := &target{
		vhost:       cmp.Or(strings.TrimPrefix(u.Path, "/"), "/"),
		user:        u.User.Username(),
		maxChannels: maxChannels,
	}
	t.password, _ = u.User.Password()
	if err := t.setAddress(u); err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(query)) {
		if err := t.setParameter(name, query.Get(name)); err != nil {
			return nil, err
		}
		if len(query[name]) > 1 || query.Get(name) == "" {
			return nil, invalidURL("must have exactly one value for " + name)
		}
	}

	if err := t.validate(); err != nil {
		return nil, err
	}
	return t, nil
}

func (t *target) setAddress(u *url.URL) error {
	port := u.Port()
	switch u.Scheme {
	case "amqp":
		port = cmp.Or(port, "5672")
	case "amqps":
		port = cmp.Or(port, "5671")
	default:
		return invalidURL("must begin with amqp:// or amqps://")
	}

	if u.Hostname() == "" || strings.Contains(u.Host, ",") {
		return invalidURL("must include exactly one host")
	}
	if strings.Contains(u.Hostname(), ":") && !strings.HasPrefix(u.Host, "[") {
		return invalidURL("must have at most one port, and brackets around an IPv6 address")
	}
	if _, err := parseNumber("port", port, 65535); err != nil {
		return err
	}

	t.scheme = u.Scheme
	t.host = u.Hostname()
	t.address = net.JoinHostPort(t.host, port)
	return nil
}

func (t *target) setParameter(name, value string) (err error) {
	switch name {
	case "exchange":
		t.exchange = value
	case "auth_mechanism":
		t.external = strings.EqualFold(value, "external")
		if !t.external && !strings.EqualFold(value, "plain") {
			return invalidURL("must have an auth_mechanism of plain or external")
		}
	case "cacertfile":
		t.files.CA = value
	case "certfile":
		t.files.Cert = value
	case "keyfile":
		t.files.Key = value
	case "server_name_indication":
		t.serverName = value
	case "channel_max":
		t.maxChannels, err = parseNumber(name, value, maxChannels)
	default:
		return invalidURL("has an unknown parameter; use exchange, auth_mechanism, cacertfile, certfile, keyfile, " +
			"server_name_indication or channel_max")
	}
	return err
}

func parseNumber(name, value string, limit int) (int, error) {
	n, _ := strconv.Atoi(value) // a failure gives a number out of range
	if n < 1 || n > limit {
		return 0, invalidURL(fmt.Sprintf("must have a %s from 1 to %d", name, limit))
	}
	return n, nil
}

func (t *target) validate() error {
	switch {
	case t.exchange == "" || len(t.exchange) > maxNameBytes:
		return invalidURL("must name an exchange of 1 to 255 bytes, as in ?exchange=events")
	case len(t.vhost) > maxNameBytes:
		return invalidURL("must have a virtual host of at most 255 bytes")
	case !t.usesTLS() && cmp.Or(t.files.CA, t.files.Cert, t.files.Key, t.serverName) != "":
		return invalidURL("must begin with amqps:// to use cacertfile, certfile, keyfile or server_name_indication")
	case (t.files.Cert == "") != (t.files.Key == ""):
		return invalidURL("must have both certfile and keyfile, or neither")
	case t.external && t.files.Cert == "":
		return invalidURL("must have certfile and keyfile with auth_mechanism=external")
	case t.external && cmp.Or(t.user, t.password) != "":
		return invalidURL("must not have a user or password with auth_mechanism=external")
	case !t.external && (t.user == "" || t.password == ""):
		return invalidURL("must include a user and password, as in amqp://user:password@host, or auth_mechanism=external")
	}
	return nil
}

func (t *target) usesTLS() bool { return t.scheme == "amqps" }

func (t *target) login() amqp.Authentication {
	if t.external {
		return &amqp.ExternalAuth{}
	}
	return &amqp.PlainAuth{Username: t.user, Password: t.password}
}

// loadTLS reads the certificates that the URL names.
func (t *target) loadTLS() (*tls.Config, error) {
	return t.files.Load(urlField, cmp.Or(t.serverName, t.host))
}

func invalidURL(rule string) error {
	return &notifyq.InvalidError{Field: urlField, Rule: rule}
}
