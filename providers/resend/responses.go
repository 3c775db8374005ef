package resend

import (
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes = "[errors](https://resend.com/docs/api-reference/errors)"
	limits     = "[limits](https://resend.com/docs/api-reference/rate-limit)"
	keys       = "[idempotency keys](https://resend.com/docs/dashboard/emails/idempotency-keys)"
	// forgotten is when the next attempt, an hour later at most, may find that Resend has forgotten the key.
	forgotten = 23 * time.Hour
)

// responses is matched in order; the first matching row applies. docs/providers/resend.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`id` becomes the `ProviderID`", Source: "[send](https://resend.com/docs/api-reference/emails/send-email)"},
	{
		Status: "400, 403", Codes: "invalid_api_key", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
		Why: "invalid API key, also detected from the error message", Source: errorCodes,
	},
	{Status: "401", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "missing or restricted API key", Source: errorCodes},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "unverified sender domain, or a recipient that a test sender does not allow", Source: errorCodes},
	{Status: "422", Codes: "invalid_from_address", Outcome: vendorapi.Misconfigured, Why: "invalid sender", Source: errorCodes},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "409", Codes: "concurrent_idempotent_requests", Outcome: vendorapi.Retried, Scope: notifyq.ScopeMessage, Why: "the previous attempt is still being processed", Source: keys},
	{Status: "429", Codes: "daily_quota_exceeded, monthly_quota_exceeded", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "the account's quota is used up", Source: limits},
	{Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "per-second rate limit exceeded", Source: limits},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification, or the key was already used for a different request", Source: errorCodes + "; " + keys},
	{Status: "5xx", After: forgotten, Outcome: vendorapi.Ambiguous, Why: "idempotency keys expire after 24 h", Source: keys},
	{Status: "5xx", Outcome: vendorapi.ServerError, Why: "the idempotency key prevents a duplicate", Source: errorCodes + "; " + keys},
	vendorapi.NoHTTP,
}
