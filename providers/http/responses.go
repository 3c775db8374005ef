package httpprovider

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const idempotencyKey = "[Idempotency-Key](https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/)"

// responses is matched in order; the first matching row applies. docs/providers/http.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`id` becomes the `ProviderID`", Source: "RFC 9110, 15.3"},
	{
		Status:  "401, 407",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid credentials",
		Source:  "RFC 9110, 15.5.2, 15.5.8",
	},
	{
		Status:  "402, 403",
		Outcome: vendorapi.Misconfigured,
		Why:     "access denied or out of credit",
		Source:  "RFC 9110, 15.5.3, 15.5.4",
	},
	vendorapi.WrongURL,
	{
		Status:  "408, 421, 423, 425",
		Outcome: vendorapi.Retried,
		Why:     "the request was not processed",
		Source:  "RFC 9110, 15.5.9, 15.5.20; RFC 4918, 11.3; RFC 8470, 5.2",
	},
	{
		Status:  "409",
		Later:   true,
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeMessage,
		Why:     "the previous attempt is still being processed",
		Source:  idempotencyKey,
	},
	{
		Status:  "409",
		Outcome: vendorapi.Permanent,
		Why:     "the request conflicts with the gateway's state",
		Source:  "RFC 9110, 15.5.10",
	},
	{Status: "429", Outcome: vendorapi.Throttled, Why: "too many requests", Source: "RFC 6585, 4"},
	{
		Status:  "4xx",
		Outcome: vendorapi.Permanent,
		Why:     "invalid notification",
		Source:  "RFC 9110, 15.5",
		Suppress: vendorapi.Suppress{
			"suppress:bounce":  notifyq.SuppressionBounce,
			"suppress:invalid": notifyq.SuppressionInvalid,
			"suppress:stop":    notifyq.SuppressionStop,
		},
	},
	{Status: "5xx", Outcome: vendorapi.ServerError, Why: "server error", Source: "RFC 9110, 15.6"},
	vendorapi.NoHTTP,
}
