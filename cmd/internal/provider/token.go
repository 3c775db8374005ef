package provider

import (
	"cmp"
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
	// tokenCacheTime is how long a token is cached. Tokens last an hour, but do not include permissions granted later.
	tokenCacheTime = 5 * time.Minute
	tokenTimeout   = 10 * time.Second
)

// tokenSource fetches and caches OAuth 2 access tokens for SMTP.
type tokenSource struct {
	cfg         clientcredentials.Config
	client      *http.Client
	lock        chan struct{} // guards refreshes and the fields below
	last        *oauth2.Token // nil before the first
	requestedAt time.Time
}

func newTokenSource(s settings.Settings) *tokenSource {
	t := &tokenSource{
		cfg: clientcredentials.Config{
			ClientID:     s.SMTPClientID,
			ClientSecret: s.SMTPClientSecret,
			TokenURL:     s.SMTPTokenURL,
			Scopes:       strings.Fields(s.SMTPTokenScope),
			AuthStyle:    oauth2.AuthStyleInParams,
		},
		client: &http.Client{
			Timeout:   tokenTimeout,
			Transport: &http.Transport{Proxy: proxyFunc(s), TLSClientConfig: httpclient.TLS(nil), DisableKeepAlives: true},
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

// Token returns an access token for smtp.Config. Its errors never include the values of settings.
func (t *tokenSource) Token(ctx context.Context) (string, error) {
	select {
	case t.lock <- struct{}{}:
		defer func() { <-t.lock }()
	case <-ctx.Done():
		return "", notifyq.Unavailable(ctx.Err())
	}

	if t.last.Valid() && time.Since(t.requestedAt) < tokenCacheTime {
		return t.last.AccessToken, nil
	}

	t.requestedAt = time.Now()
	fresh, err := t.request(context.WithValue(ctx, oauth2.HTTPClient, t.client))
	if err != nil {
		// The refresh was early, so the previous token may still work.
		if t.last.Valid() {
			return t.last.AccessToken, nil
		}
		return "", tokenError(ctx, err)
	}

	t.last = fresh
	if fresh.RefreshToken != "" && t.cfg.EndpointParams.Has("refresh_token") { // the old one may be revoked (RFC 6749, 6)
		t.cfg.EndpointParams.Set("refresh_token", fresh.RefreshToken)
	}
	return fresh.AccessToken, nil
}

// request gets a new token. Quotes around the client secret may be part of it or left over from an environment file, so
// it retries a refused request without them, and keeps the form that works.
func (t *tokenSource) request(ctx context.Context) (*oauth2.Token, error) {
	token, err := t.cfg.Token(ctx)
	if err == nil {
		return token, nil
	}

	unquoted := t.cfg
	unquoted.ClientSecret = secret.Clean(t.cfg.ClientSecret)
	wasQuoted := unquoted.ClientSecret != t.cfg.ClientSecret
	if !wasQuoted || !notifyq.IsMisconfigured(tokenError(ctx, err)) {
		return nil, err
	}

	token, err = unquoted.Token(ctx)
	if err != nil {
		return nil, err
	}

	t.cfg = unquoted
	return token, nil
}

var tokenErrorCode = lazyregexp.New(`^[a-z_]{1,64}$`)

const checkTokenURL = "check that SMTP_TOKEN_URL is the token endpoint, which usually ends in /token"

// tokenRemedies has the remedy for each error code of RFC 6749, 5.2.
var tokenRemedies = map[string]string{
	"invalid_client":         "check SMTP_CLIENT_ID, and that SMTP_CLIENT_SECRET is the secret's value, not its ID",
	"unauthorized_client":    "check that SMTP_CLIENT_ID belongs to the tenant in SMTP_TOKEN_URL, and to SMTP_REFRESH_TOKEN if that is set",
	"invalid_grant":          "SMTP_REFRESH_TOKEN must be a current refresh token of this client, not an access token",
	"unsupported_grant_type": "set SMTP_REFRESH_TOKEN for Google, and leave it unset for client credentials",
	"invalid_scope":          "check SMTP_TOKEN_SCOPE; Microsoft 365 needs https://outlook.office365.com/.default",
	"invalid_request":        "check SMTP_TOKEN_URL; Microsoft 365 also needs SMTP_TOKEN_SCOPE, and Google needs SMTP_REFRESH_TOKEN",
}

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

		return notifyq.Misconfigured(fmt.Errorf("%w; %s", cause, cmp.Or(tokenRemedies[refused.ErrorCode], checkTokenURL)))
	case reason == nil:
		return notifyq.Misconfigured(errors.New("the token server returned no token; " + checkTokenURL))
	case errors.As(err, &certificate):
		return notifyq.Misconfigured(fmt.Errorf("token server: %w; check SMTP_TOKEN_URL, or set SSL_CERT_FILE for a private CA", reason))
	default:
		return notifyq.Unavailable(fmt.Errorf("no response from the token server: %w; check SMTP_TOKEN_URL and the network", reason))
	}
}
