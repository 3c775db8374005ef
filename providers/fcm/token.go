package fcm

import (
	"cmp"
	"context"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"
	"golang.org/x/oauth2/jwt"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/base/secretfile"
	"github.com/notifyq/notifyq/internal/cloud/credentials"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const messagingScope = "https://www.googleapis.com/auth/firebase.messaging"

// account is the contents of a service account key file.
type account struct {
	ProjectID    string `json:"project_id"`
	ClientEmail  string `json:"client_email"`
	PrivateKeyID string `json:"private_key_id"`
	PrivateKey   string `json:"private_key"`
	TokenURI     string `json:"token_uri"`
}

var projectForm = lazyregexp.New(`^[a-z0-9.:-]{1,64}$`)

// lineBreaksToSpaces replaces line breaks with spaces, because a shell may have expanded the \n in the key, which JSON forbids.
var lineBreaksToSpaces = strings.NewReplacer("\r", " ", "\n", " ")

// parseAccount parses a service account key file. Its errors never quote the file.
func parseAccount(api *vendorapi.API, text string) (account, error) {
	errNotKeyFile := errors.New("must be the contents of a service account key file")

	var parsed account
	if err := json.Unmarshal([]byte(lineBreaksToSpaces.Replace(text)), &parsed); err != nil {
		return account{}, errNotKeyFile
	}
	if parsed.ClientEmail == "" || !projectForm.MatchString(parsed.ProjectID) {
		return account{}, errNotKeyFile
	}

	der := secret.PEMKey(parsed.PrivateKey)
	if der == nil {
		return account{}, errors.New("must have a PEM-encoded private_key")
	}

	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return account{}, errors.New("must have a private_key in PKCS #8 format")
	}
	if _, ok := key.(*rsa.PrivateKey); !ok {
		return account{}, errors.New("must have an RSA key as its private_key")
	}

	// The library needs intact PEM.
	parsed.PrivateKey = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))

	tokenURI := cmp.Or(parsed.TokenURI, "https://oauth2.googleapis.com/token")
	parsed.TokenURI, err = api.Endpoint(tokenURI, "")
	if err != nil {
		return account{}, errors.New("must have a token_uri that begins with https://")
	}
	return parsed, nil
}

// grant is an access token and the projects to use it with.
type grant struct {
	token        string
	project      string
	quotaProject string
}

// newGrantCache validates the credentials in cfg, and makes api discard a token that FCM rejects.
func newGrantCache(api *vendorapi.API, cfg Config) (*credentials.Cache[grant], error) {
	if cfg.ProjectID != "" && !projectForm.MatchString(cfg.ProjectID) {
		return nil, api.Invalid("ProjectID", "must be a Google Cloud project ID, such as shop-1234")
	}

	find := defaultCredentials
	if cfg.ServiceAccount != "" {
		a, err := parseAccount(api, secret.Clean(cfg.ServiceAccount))
		if err != nil {
			return nil, api.Invalid("ServiceAccount", err.Error())
		}
		find = a.credentials
	}

	fetch := func(ctx context.Context) (grant, time.Time, error) {
		exchange := credentials.NewExchange(ctx, api.RoundTripper())
		found, err := find(context.WithValue(ctx, oauth2.HTTPClient, exchange.Client()))
		if err != nil {
			return grant{}, time.Time{}, notifyq.Misconfigured(err)
		}
		return authorize(found, cfg.ProjectID, exchange)
	}
	cache := &credentials.Cache[grant]{Fetch: fetch}

	api.Refused = func(r vendorapi.Refusal) error {
		// THIRD_PARTY_AUTH_ERROR concerns the APNs or Web Push credentials in Firebase, so the token is still valid.
		if r.Status == http.StatusUnauthorized && r.Code != "THIRD_PARTY_AUTH_ERROR" {
			cache.Invalidate()
		}
		return &r
	}
	return cache, nil
}

func (a account) credentials(ctx context.Context) (*google.Credentials, error) {
	cfg := jwt.Config{
		Email:        a.ClientEmail,
		PrivateKey:   []byte(a.PrivateKey),
		PrivateKeyID: a.PrivateKeyID,
		Scopes:       []string{messagingScope},
		TokenURL:     a.TokenURI,
	}
	return &google.Credentials{ProjectID: a.ProjectID, TokenSource: cfg.TokenSource(ctx)}, nil
}

// defaultCredentials finds the Application Default Credentials. It drops the library's errors, which may quote the file.
func defaultCredentials(ctx context.Context) (*google.Credentials, error) {
	const variable = "GOOGLE_APPLICATION_CREDENTIALS"
	path := secret.Clean(os.Getenv(variable))
	if path == "" {
		found, err := google.FindDefaultCredentials(ctx, messagingScope)
		if err != nil {
			return nil, errors.New("no service account is set, and no Application Default Credentials were found")
		}
		return found, nil
	}

	text, err := secretfile.Read(path) // the library rejects a byte order mark
	if err != nil {
		return nil, fmt.Errorf("%s: %w", variable, err)
	}

	var file struct{ Type google.CredentialsType }

	// Invalid JSON leaves Type empty. The parser's error is dropped, because it may quote the file.
	_ = json.Unmarshal([]byte(text), &file)
	if file.Type == "" {
		return nil, errors.New(variable + ": not a Google credentials file")
	}

	found, err := google.CredentialsFromJSONWithType(ctx, []byte(text), file.Type, messagingScope)
	if err != nil {
		return nil, errors.New(variable + ": not a Google credentials file")
	}
	return found, nil
}

// authorize requests an access token.
func authorize(
	creds *google.Credentials, project string, exchange *credentials.Exchange,
) (granted grant, expiresAt time.Time, err error) {
	token, err := creds.TokenSource.Token()
	if err != nil {
		return grant{}, time.Time{}, tokenError(exchange, err)
	}
	if token.AccessToken == "" {
		return grant{}, time.Time{}, tokenError(exchange, nil)
	}

	var file struct {
		QuotaProject string `json:"quota_project_id"` // required with a user's credentials
	}

	// The quota project is optional, and not all credentials have JSON.
	_ = json.Unmarshal(creds.JSON, &file)

	project = cmp.Or(project, creds.ProjectID, os.Getenv("GOOGLE_CLOUD_PROJECT"), file.QuotaProject)
	if !projectForm.MatchString(project) {
		return grant{}, time.Time{}, notifyq.Misconfigured(errors.New("the credentials name no project: set the project ID"))
	}

	return grant{token: token.AccessToken, project: project, quotaProject: file.QuotaProject}, token.Expiry, nil
}

// tokenError explains why there is no token. Of the library's error, which may be nil, it keeps only the code.
func tokenError(exchange *credentials.Exchange, err error) error {
	var body struct{ Error string }
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		// If the body is not JSON, the failure is classified by its status alone.
		_ = json.Unmarshal(refusal.Body, &body)
	}

	if failure := exchange.Failure(body.Error); failure != nil {
		return failure
	}
	return notifyq.Misconfigured(errors.New("the token server returned no token"))
}
