package provider

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

const (
	// tokenKept is how long a token is cached. Tokens last an hour, but do not include permissions granted later.
	tokenKept    = 5 * time.Minute
	tokenTimeout = 10 * time.Second
)

// tokens fetches and caches OAuth 2 access tokens for SMTP.
type tokens struct {
	cfg    clientcredentials.Config
	client *http.Client
	lock   chan struct{} // guards refreshes and the fields below
	last   *oauth2.Token // nil before the first
	asked  time.Time
}

func newTokens(s settings.Settings) *tokens {
	t := &tokens{
		cfg: clientcredentials.Config{
			ClientID: s.SMTPClientID, ClientSecret: s.SMTPClientSecret, TokenURL: s.SMTPTokenURL,
			Scopes: strings.Fields(s.SMTPTokenScope), AuthStyle: oauth2.AuthStyleInParams,
		},
		client: &http.Client{
			Timeout:   tokenTimeout,
			Transport: &http.Transport{Proxy: proxy(s), TLSClientConfig: httpclient.TLS(nil), DisableKeepAlives: true},
			// A redirect could leak the secret.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		lock: make(chan struct{}, 1),
	}
	if s.SMTPRefreshToken != "" {
		t.cfg.EndpointParams = url.Values{"grant_type": {"refresh_token"}, "refresh_token": {s.SMTPRefreshToken}}
	}
	return t
}

// Token returns an access token for smtp.Config. Its errors never include settings.
func (t *tokens) Token(ctx context.Context) (string, error) {
	select {
	case t.lock <- struct{}{}:
		defer func() { <-t.lock }()
	case <-ctx.Done():
		return "", notifyq.Unavailable(ctx.Err())
	}
	if t.last.Valid() && time.Since(t.asked) < tokenKept {
		return t.last.AccessToken, nil
	}
	t.asked = time.Now()
	fresh, err := t.request(context.WithValue(ctx, oauth2.HTTPClient, t.client))
	switch {
	case err == nil:
		t.last = fresh
	case !t.last.Valid():
		return "", tokenError(ctx, err)
	}
	return t.last.AccessToken, nil
}

// request gets a new token. Quotes around the client secret may be part of it or left over from an environment file, so
// it retries a refused request without them, and keeps the form that works.
func (t *tokens) request(ctx context.Context) (*oauth2.Token, error) {
	token, err := t.cfg.Token(ctx)
	unquoted := t.cfg
	unquoted.ClientSecret = secret.Clean(t.cfg.ClientSecret)
	if err == nil || unquoted.ClientSecret == t.cfg.ClientSecret || !notifyq.IsMisconfigured(tokenError(ctx, err)) {
		return token, err
	}
	if token, err = unquoted.Token(ctx); err == nil {
		t.cfg = unquoted
	}
	return token, err
}

var tokenErrorCode = lazyregexp.New(`^[a-z_]{1,64}$`)

// tokenError classifies a failed token request. It drops the original error, which may quote the URL and the
// response.
func tokenError(ctx context.Context, err error) error {
	var refused *oauth2.RetrieveError
	var certificate *tls.CertificateVerificationError
	reason := httpclient.Reason(ctx, err)
	switch {
	case errors.As(err, &refused):
		status := refused.Response.StatusCode
		cause := fmt.Errorf("the token server returned status %d", status)
		if tokenErrorCode.MatchString(refused.ErrorCode) {
			cause = fmt.Errorf("%w: %s", cause, refused.ErrorCode)
		}
		if status/100 == 5 || status == http.StatusTooManyRequests {
			return notifyq.Unavailable(cause)
		}
		return notifyq.Misconfigured(cause)
	case reason == nil:
		return notifyq.Misconfigured(errors.New("the token server returned no token"))
	case errors.As(err, &certificate):
		return notifyq.Misconfigured(fmt.Errorf("token server: %w", reason))
	default:
		return notifyq.Unavailable(fmt.Errorf("no response from the token server: %w", reason))
	}
}
