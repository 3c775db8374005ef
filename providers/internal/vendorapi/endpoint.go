package vendorapi

import (
	"net"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// New returns the API of a vendor, with its own connection pool.
func New(name string, responses Responses, read Reader) *API {
	transport := httpclient.NewTransport(httpclient.ConnectTimeout, httpclient.MaxIdle, nil)
	return &API{Name: name, Responses: responses, Read: read, Transport: transport}
}

// Endpoint validates a base URL and trims trailing slashes. It returns fallback if given is empty.
func (a *API) Endpoint(given, fallback string) (string, error) {
	if given == "" {
		return fallback, nil
	}
	u, err := url.Parse(given)
	switch {
	case err != nil, u.Opaque != "", u.Hostname() == "", u.User != nil, strings.ContainsAny(given, "?#"):
		return "", a.Invalid("URL", "must be an https:// URL with only a host and an optional path")
	case u.Scheme != "https" && (u.Scheme != "http" || !IsLoopback(u.Hostname())):
		return "", a.Invalid("URL", "must begin with https:// so that credentials are not sent in cleartext")
	}
	return strings.TrimRight(given, "/"), nil
}

// Invalid is the error for a field of the vendor's Config. It never shows the value.
func (a *API) Invalid(field, rule string) error {
	return &notifyq.InvalidError{Field: a.Name + " " + field, Rule: rule}
}

// Secret removes quotes and whitespace around a credential, and checks that it can be sent in a header.
func (a *API) Secret(field string, value *string) error {
	*value = secret.Clean(*value)
	switch {
	case *value == "":
		return a.Invalid(field, "is required")
	case strings.IndexFunc(*value, func(r rune) bool { return r <= ' ' || r > '~' }) >= 0:
		return a.Invalid(field, "must be printable ASCII without spaces")
	}
	return nil
}

// IsLoopback reports whether host is localhost or a loopback address.
func IsLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
