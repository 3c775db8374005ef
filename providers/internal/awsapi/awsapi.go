// Package awsapi holds the signer and the common responses of the AWS providers.
package awsapi

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// NewSigner validates region, and makes api discard credentials that AWS rejects. Call api.UseTransport first.
func NewSigner(api *vendorapi.API, service, region string, given awsauth.Credentials) (awsauth.Signer, error) {
	if !awsauth.IsRegion(region) {
		return awsauth.Signer{}, api.Invalid("Region", "must be an AWS region, such as eu-central-1")
	}

	signer := awsauth.NewSigner(service, region, given, api.RoundTripper())
	api.Refused = func(r vendorapi.Refusal) error {
		if awsauth.IsBadCredentials(r.Code) {
			signer.Invalidate()
		}
		return &r
	}
	return signer, nil
}

const commonErrors = "[common errors](https://docs.aws.amazon.com/ses/latest/APIReference/CommonErrors.html)"

// Response rows shared by all AWS services.
var (
	BadCredentials = vendorapi.Response{
		Status:  "400, 403",
		Codes:   awsauth.BadCredentialCodes,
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
