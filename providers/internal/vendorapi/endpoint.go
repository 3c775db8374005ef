package vendorapi

import (
	"bytes"
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// New returns the API of a vendor, with its own connection pool.
func New(name string, responses Responses, read Reader) *API {
	transport := httpclient.NewTransport(httpclient.ConnectTimeout, httpclient.MaxIdle, nil)
	return &API{Name: name, Responses: responses, Read: read, Transport: transport}
}

// Endpoint validates a base URL and trims trailing slashes. It returns fallback if given is empty.
//
// On the vendor's own hosts, the path is always fallback's, because vendors show their URLs with a part of the request's
// path. Other hosts keep their path, which a gateway may need.
func (a *API) Endpoint(given, fallback string) (string, error) {
	if given == "" {
		return fallback, nil
	}

	const formRule = "must be an https:// URL with only a host and an optional path"
	u, err := url.Parse(given)
	if err != nil {
		return "", a.Invalid("URL", formRule)
	}
	if u.Opaque != "" || u.Hostname() == "" || u.User != nil || strings.ContainsAny(given, "?#") {
		return "", a.Invalid("URL", formRule)
	}

	loopbackHTTP := u.Scheme == "http" && httpclient.IsLoopback(u.Hostname())
	if u.Scheme != "https" && !loopbackHTTP {
		return "", a.Invalid("URL", "must begin with https:// so that credentials are not sent in cleartext")
	}

	if own, err := url.Parse(fallback); err == nil && isSameAPI(strings.ToLower(u.Hostname()), own.Hostname()) {
		return u.Scheme + "://" + u.Host + own.Path, nil
	}

	return strings.TrimRight(given, "/"), nil
}

// isSameAPI reports whether host is own or a variant of it, as api.eu.mailgun.net is of api.mailgun.net.
func isSameAPI(host, own string) bool {
	domain, isAPI := strings.CutPrefix(own, "api.")
	return host == own || (isAPI && strings.HasPrefix(host, "api.") && strings.HasSuffix(host, "."+domain))
}

// endpointError marks a failure that a wrong URL can cause, so that send-test can name the setting.
type endpointError struct{ error }

func (e *endpointError) Unwrap() error     { return e.error }
func (*endpointError) MayBeWrongURL() bool { return true }

// wrongEndpointError returns the error for a reply that did not come from the API.
func (a *API) wrongEndpointError(r Reply, message string) error {
	err := a.refusalError(Refusal{API: a.Name, Status: r.Status, Message: message})
	err = &endpointError{err}
	err = withDefaultScope(err, cmp.Or(a.HostScope, notifyq.ScopeProvider))
	return notifyq.WithCode(err, strconv.Itoa(r.Status))
}

const webPageMessage = "the response is a web page; check that the URL is the API's"

// prefixedPage matches a page after a byte order mark or an XML declaration, which http.DetectContentType takes for other types.
var prefixedPage = lazyregexp.New(`(?i)^\x{feff}?\s*(<\?xml[^>]*>\s*)?<(!doctype html|html)\b`)

// isWebPage also recognizes the text that Mailgun returns, with status 200, for an unknown path.
func isWebPage(body []byte) bool {
	isHTML := strings.HasPrefix(http.DetectContentType(body), "text/html") || prefixedPage().Match(body)
	return isHTML || bytes.HasPrefix(body, []byte("Mailgun Magnificent API"))
}

// wholeDocument excludes a fragment such as <p>OK</p>, with which a gateway may confirm a message.
var wholeDocument = lazyregexp.New(`(?i)<(!doctype|html|head)\b`)

// isFromWebServer reports whether r is how a web site answers a POST. Other pages may come from the API's own proxy.
func isFromWebServer(r Reply) bool {
	typicalStatus := r.Status/100 == 2 || r.Status == http.StatusBadRequest || r.Status == http.StatusNotImplemented
	return typicalStatus && isWebPage(r.Body)
}

// plainHTTPOnTLSPort matches what Go, nginx and Apache answer to plain HTTP on a TLS port. It is anchored, so that an error that
// quotes a payload does not match.
var plainHTTPOnTLSPort = lazyregexp.New(`(?s)^(Client sent an HTTP request to an HTTPS server|<.*plain HTTP (request was sent to HTTPS port|to an SSL-enabled))`)

func needsTLS(r Reply) bool {
	if r.Status != http.StatusBadRequest || r.request == nil {
		return false
	}
	return r.request.URL.Scheme == "http" && plainHTTPOnTLSPort.MatchString(string(r.Body))
}

// Invalid is the error for a field of the vendor's Config. It never shows the value.
func (a *API) Invalid(field, rule string) error {
	return &notifyq.InvalidError{Field: a.Name + " " + field, Rule: rule}
}

// Secret removes quotes, whitespace and a leading "Bearer" from a credential, and checks that it can be sent in a header.
func (a *API) Secret(field string, value *string) error {
	*value = secret.Clean(*value)
	if scheme, token, ok := strings.Cut(*value, " "); ok && strings.EqualFold(scheme, "Bearer") {
		*value = secret.Clean(token)
	}

	switch {
	case *value == "":
		return a.Invalid(field, "is required")
	case strings.ContainsFunc(*value, func(r rune) bool { return r <= ' ' || r > '~' }):
		return a.Invalid(field, "must be printable ASCII without spaces")
	}
	return nil
}
