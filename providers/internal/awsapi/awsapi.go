// Package awsapi holds the signer, the endpoint and the common responses of the AWS providers.
package awsapi

import (
	"errors"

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

// DefaultURL returns the fallback for the provider's own URL. AWS's settings select it, and are read only if own is empty.
func DefaultURL(api *vendorapi.API, service awsauth.Service, region, own string) (string, error) {
	ordinary := service.URL(region)
	if own != "" {
		return ordinary, nil
	}

	url, err := service.Endpoint(region, func(configured string) (string, error) {
		url, err := api.Endpoint(configured, ordinary)
		if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
			return "", errors.New(invalid.Rule)
		}
		return url, err
	})
	if err != nil {
		return "", api.Invalid("URL", err.Error())
	}
	return url, nil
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
