// Package awsapi holds the credentials, Signature Version 4 signing and common responses of the AWS providers. It
// makes no requests, not even to the metadata service.
package awsapi

import (
	"context"
	"errors"
	"net/http"
	"os"
	"regexp"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Credentials give the key for a request. session is empty for a key that does not expire.
type Credentials = func(context.Context) (id, secret, session string, err error)

// Signer signs requests to one service in one region.
type Signer struct {
	Service, Region string
	Credentials     Credentials
}

var region = regexp.MustCompile(`^[a-z]{2,}(-[a-z0-9]+)+$`)

// NewSigner checks what a Config has. Without credentials the environment's are taken, for each request anew.
func NewSigner(api *vendorapi.API, service, in string, credentials Credentials) (Signer, error) {
	if !region.MatchString(in) {
		return Signer{}, api.Invalid("Region", "must be an AWS region, such as eu-central-1")
	}
	if credentials == nil {
		credentials = fromEnvironment
		if _, _, _, err := credentials(context.Background()); err != nil {
			return Signer{}, api.Invalid("Credentials", "are required, unless AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are set")
		}
	}
	return Signer{service, in, credentials}, nil
}

func fromEnvironment(context.Context) (id, secret, session string, err error) {
	id, secret, session = os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"), os.Getenv("AWS_SESSION_TOKEN")
	if id == "" || secret == "" {
		return "", "", "", errors.New("no AWS credentials in the environment")
	}
	return id, secret, session, nil
}

// Sign signs a request that is complete. Its errors mean that nothing was sent, and hold nothing of the credentials'.
func (s Signer) Sign(ctx context.Context, req *http.Request) error {
	id, secret, session, err := s.Credentials(ctx)
	switch {
	case notifyq.IsMisconfigured(err):
		return notifyq.Misconfigured(errNoKey)
	case err != nil:
		return notifyq.Unavailable(errNoKey)
	case !header.MatchString(id) || secret == "" || session != "" && !header.MatchString(session):
		return notifyq.Misconfigured(errNoKey)
	}
	return s.sign(req, id, secret, session, time.Now())
}

var (
	errNoKey = errors.New("cannot retrieve valid AWS credentials")
	header   = regexp.MustCompile(`^[!-~]+$`)
)

const commonErrors = "[common errors](https://docs.aws.amazon.com/ses/latest/APIReference/CommonErrors.html)"

// Rows that the tables of all services have.
var (
	BadCredentials = vendorapi.Response{
		Status: "400, 403", Codes: "IncompleteSignature, InvalidSignatureException, SignatureDoesNotMatch, InvalidClientTokenId, " +
			"UnrecognizedClientException, ExpiredToken, ExpiredTokenException, RequestExpired",
		Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid credentials or clock skew", Source: commonErrors,
	}
	Denied = vendorapi.Response{
		Status: "400", Codes: "AccessDeniedException, NotAuthorized", Outcome: vendorapi.Misconfigured,
		Why: "missing permissions, possibly for some recipients only", Source: commonErrors,
	}
	Forbidden = vendorapi.Response{Status: "401, 403", Outcome: vendorapi.Misconfigured, Why: "invalid credentials or missing permissions", Source: commonErrors}
	Throttled = vendorapi.Response{
		Status: "400", Codes: "Throttling, ThrottlingException", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider,
		Why: "too many requests", Source: commonErrors,
	}
)
