// Package awsapi holds the credentials, endpoints, signing and common responses of the AWS providers.
package awsapi

import (
	"context"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Endpoint returns the regional URL of the service whose host names begin with prefix. The domain depends on the
// region's partition. It comes from the resolver of STS, which the credential chain links anyway.
func Endpoint(prefix, region string) string {
	resolver := sts.NewDefaultEndpointResolverV2()
	found, err := resolver.ResolveEndpoint(context.Background(), sts.EndpointParameters{Region: &region})
	if err != nil {
		return "https://" + prefix + "." + region + ".amazonaws.com"
	}

	domain := strings.TrimPrefix(found.URI.Host, "sts.")
	return "https://" + prefix + "." + domain
}

const commonErrors = "[common errors](https://docs.aws.amazon.com/ses/latest/APIReference/CommonErrors.html)"

// Response rows shared by all AWS services.
var (
	BadCredentials = vendorapi.Response{
		Status: "400, 403",
		Codes: "IncompleteSignature, InvalidSignatureException, SignatureDoesNotMatch, InvalidClientTokenId, " +
			"UnrecognizedClientException, ExpiredToken, ExpiredTokenException, InvalidToken, RequestExpired, RequestTimeTooSkewed",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid credentials or clock skew",
		Source:  commonErrors,
	}
	Denied = vendorapi.Response{
		Status:  "400",
		Codes:   "AccessDenied, AccessDeniedException, NotAuthorized",
		Outcome: vendorapi.Misconfigured,
		Why:     "missing permissions, possibly for some recipients only",
		Source:  commonErrors,
	}
	Forbidden = vendorapi.Response{
		Status:  "401, 403",
		Outcome: vendorapi.Misconfigured,
		Why:     "invalid credentials or missing permissions",
		Source:  commonErrors,
	}
	Throttled = vendorapi.Response{
		Status: "400",
		Codes: "Throttling, ThrottlingException, ThrottledException, RequestThrottled, RequestThrottledException, " +
			"RequestLimitExceeded, TooManyRequestsException",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many requests",
		Source:  commonErrors,
	}
	TimedOut = vendorapi.Response{
		Status:  "400",
		Codes:   "RequestTimeout, RequestTimeoutException",
		Outcome: vendorapi.Retried,
		Why:     "the request did not arrive in time",
		Source:  commonErrors,
	}
)
