package fcm

import (
	"context"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/jwt"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	scope        = "https://www.googleapis.com/auth/firebase.messaging"
	tokenTimeout = 10 * time.Second
	// renewBefore is how long before its end a token, which is good for an hour, is replaced.
	renewBefore = 5 * time.Minute
	// askEvery limits refresh attempts while the current token is valid, so that an unavailable token server does not
	// delay every delivery.
	askEvery = 30 * time.Second
)

// account is what a service account's file says.
type account struct {
	ProjectID    string `json:"project_id"`
	ClientEmail  string `json:"client_email"`
	PrivateKeyID string `json:"private_key_id"`
	PrivateKey   string `json:"private_key"`
	TokenURI     string `json:"token_uri"`
}

var projectForm = regexp.MustCompile(`^[a-z0-9.:-]{1,64}$`)

// parseAccount returns errors that show nothing of the file.
func parseAccount(api *vendorapi.API, text string) (account, error) {
	var a account
	if json.Unmarshal([]byte(text), &a) != nil || a.ClientEmail == "" || !projectForm.MatchString(a.ProjectID) {
		return account{}, errors.New("must be the contents of a service account key file")
	}
	block, _ := pem.Decode([]byte(a.PrivateKey))
	if block == nil {
		return account{}, errors.New("must have a PEM-encoded private_key")
	}
	if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err != nil {
		return account{}, errors.New("must have a private_key in PKCS #8 format")
	} else if _, ok := key.(*rsa.PrivateKey); !ok {
		return account{}, errors.New("must have an RSA key as its private_key")
	}
	var err error
	if a.TokenURI, err = api.Endpoint(a.TokenURI, "https://oauth2.googleapis.com/token"); err != nil {
		return account{}, errors.New("must have a token_uri that begins with https://")
	}
	return a, nil
}

// tokens gets access tokens by OAuth 2 and keeps the last.
type tokens struct {
	cfg       jwt.Config
	transport *http.Transport
	lock      chan struct{} // guards refreshes and the fields below
	last      *oauth2.Token // nil before the first
	asked     time.Time
}

func newTokens(a account) *tokens {
	return &tokens{
		cfg: jwt.Config{
			Email: a.ClientEmail, PrivateKey: []byte(a.PrivateKey), PrivateKeyID: a.PrivateKeyID, Scopes: []string{scope}, TokenURL: a.TokenURI,
		},
		transport: &http.Transport{TLSClientConfig: httpclient.TLS(nil), DisableKeepAlives: true},
		lock:      make(chan struct{}, 1),
	}
}

func (t *tokens) get(ctx context.Context) (string, error) {
	select {
	case t.lock <- struct{}{}:
		defer func() { <-t.lock }()
	case <-ctx.Done():
		return "", notifyq.Unavailable(ctx.Err())
	}
	if t.last.Valid() && (time.Until(t.last.Expiry) > renewBefore || time.Since(t.asked) < askEvery) {
		return t.last.AccessToken, nil
	}
	t.asked = time.Now()
	fresh, err := t.ask(ctx)
	switch {
	case err == nil:
		t.last = fresh
	case !t.last.Valid():
		return "", err
	}
	return t.last.AccessToken, nil
}

// forget discards the cached token, unless a refresh is already in progress.
func (t *tokens) forget() {
	select {
	case t.lock <- struct{}{}:
		t.last = nil
		<-t.lock
	default:
	}
}

func (t *tokens) ask(ctx context.Context) (*oauth2.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	var failed error // oauth2 keeps no more than its text
	client := &http.Client{
		Transport: roundTrip(func(r *http.Request) (response *http.Response, err error) {
			response, err = t.transport.RoundTrip(r)
			failed = err
			return response, err
		}),
		// A redirect would take the signed request elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	token, err := t.cfg.TokenSource(context.WithValue(ctx, oauth2.HTTPClient, client)).Token()
	if err == nil && token.AccessToken != "" {
		return token, nil
	}
	return nil, tokenError(ctx, err, failed)
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

var tokenErrorCode = regexp.MustCompile(`^[a-z_]{1,64}$`)

// tokenError classifies a failed token request. It drops the original error, which may quote the URL and the
// response.
func tokenError(ctx context.Context, err, failed error) error {
	var refused *oauth2.RetrieveError
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.As(err, &refused):
		status := refused.Response.StatusCode
		cause := fmt.Errorf("the token server returned status %d", status)
		var body struct{ Error string }
		if json.Unmarshal(refused.Body, &body) == nil && tokenErrorCode.MatchString(body.Error) {
			cause = fmt.Errorf("%w: %s", cause, body.Error)
		}
		if status/100 == 5 || status == http.StatusTooManyRequests {
			return notifyq.Unavailable(cause)
		}
		return notifyq.Misconfigured(cause)
	case errors.As(failed, &certificate):
		return notifyq.Misconfigured(fmt.Errorf("token server: %w", httpclient.Reason(ctx, failed)))
	case failed != nil:
		if reason := httpclient.Reason(ctx, failed); reason != nil {
			return notifyq.Unavailable(fmt.Errorf("no response from the token server: %w", reason))
		}
		return notifyq.Unavailable(errors.New("no response from the token server"))
	default:
		return notifyq.Misconfigured(errors.New("the token server returned no token"))
	}
}
