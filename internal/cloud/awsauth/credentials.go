package awsauth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/cloud/credentials"
)

// Credentials returns the key for a request. session is empty for a long-term key.
type Credentials = func(context.Context) (id, secret, session string, err error)

var (
	errNoKey   = errors.New("cannot retrieve valid AWS credentials")
	errNoChain = errors.New("no AWS credentials from the environment, a profile or an IAM role")
	headerForm = regexp.MustCompile(`^[!-~]+$`)
)

// validateCredentials checks the results of a Credentials function. It drops err, which may quote a secret.
func validateCredentials(id, key, session string, err error) (aws.Credentials, error) {
	if err != nil {
		if notifyq.IsMisconfigured(err) {
			return aws.Credentials{}, notifyq.Misconfigured(errNoKey)
		}
		return aws.Credentials{}, notifyq.Unavailable(errNoKey)
	}

	id = secret.Clean(id)
	key = secret.Clean(key)
	session = secret.Clean(session)

	validSession := session == "" || headerForm.MatchString(session)
	if !headerForm.MatchString(id) || key == "" || !validSession {
		return aws.Credentials{}, notifyq.Misconfigured(errNoKey)
	}

	return aws.Credentials{AccessKeyID: id, SecretAccessKey: key, SessionToken: session}, nil
}

// BadCredentialCodes lists the error codes for invalid or expired credentials, and for clock skew.
const BadCredentialCodes = "IncompleteSignature, InvalidSignatureException, SignatureDoesNotMatch, InvalidClientTokenId, " +
	"UnrecognizedClientException, ExpiredToken, ExpiredTokenException, InvalidToken, RequestExpired, RequestTimeTooSkewed"

// IsBadCredentials reports whether code is one of BadCredentialCodes.
func IsBadCredentials(code string) bool {
	return slices.Contains(strings.Split(BadCredentialCodes, ", "), code)
}

// defaultChain returns the SDK's default credential chain, and the function that empties its cache.
func defaultChain(transport http.RoundTripper, region string) (chain aws.CredentialsProviderFunc, invalidate func()) {
	cache := &credentials.Cache[aws.Credentials]{
		Fetch: func(ctx context.Context) (aws.Credentials, time.Time, error) {
			key, err := retrieveCredentials(ctx, transport, region)
			if err != nil {
				return aws.Credentials{}, time.Time{}, err
			}
			return key, key.Expires, nil
		},
		KeepExpired: true, // AWS extends the validity of a role's credentials while it cannot issue new ones
	}

	chain = func(ctx context.Context) (aws.Credentials, error) {
		// The SDK prefers these variables too, but would fail on an unrelated invalid profile and miss later changes.
		id := os.Getenv("AWS_ACCESS_KEY_ID")
		key := os.Getenv("AWS_SECRET_ACCESS_KEY")
		if id != "" && key != "" {
			return validateCredentials(id, key, os.Getenv("AWS_SESSION_TOKEN"), nil)
		}
		return cache.Get(ctx)
	}
	return chain, cache.Invalidate
}

// retrieveCredentials loads the configuration each time, so that a refresh sees rewritten credential files.
func retrieveCredentials(ctx context.Context, transport http.RoundTripper, region string) (aws.Credentials, error) {
	exchange := credentials.NewExchange(ctx, transport)
	var token metadataToken
	cfg, err := config.LoadDefaultConfig(
		ctx,
		config.WithRegion(region),
		config.WithLogger(logging.Nop{}),
		config.WithAPIOptions([]func(*middleware.Stack) error{token.addTo, sendWith(exchange.Client())}),
	)
	if err != nil {
		return aws.Credentials{}, notifyq.Misconfigured(errors.New("invalid AWS configuration: check the AWS_* variables and the profile"))
	}

	token.mayFallBack.Store(allowsIMDSv1(cfg))
	key, err := cfg.Credentials.Retrieve(ctx)
	if err != nil {
		return aws.Credentials{}, token.explain(chainError(exchange, err))
	}
	return key, nil
}

// chainError classifies a failure of the credential chain. Of the SDK's error, it keeps only the code.
func chainError(exchange *credentials.Exchange, err error) error {
	var code string
	if refusal, ok := errors.AsType[smithy.APIError](err); ok {
		code = refusal.ErrorCode()
	}

	if failure := exchange.Failure(code); failure != nil {
		return fmt.Errorf("%w: %w", errNoChain, failure)
	}
	return notifyq.Misconfigured(errNoChain)
}

// sendWith makes every source in the chain use client. config.WithHTTPClient misses the container endpoint, and fails if
// AWS_CA_BUNDLE is set.
func sendWith(client *http.Client) func(*middleware.Stack) error {
	send := middleware.DeserializeMiddlewareFunc("notifyq", func(
		ctx context.Context, in middleware.DeserializeInput, _ middleware.DeserializeHandler,
	) (out middleware.DeserializeOutput, metadata middleware.Metadata, err error) {
		out.RawResponse, metadata, err = smithyhttp.NewClientHandlerWithOptions(client).Handle(ctx, in.Request)
		return out, metadata, err
	})
	return func(stack *middleware.Stack) error { return stack.Deserialize.Add(send, middleware.After) }
}
