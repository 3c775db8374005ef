package resend

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes      = "[errors](https://resend.com/docs/api-reference/errors)"
	rateLimits      = "[limits](https://resend.com/docs/api-reference/rate-limit)"
	idempotencyDocs = "[idempotency keys](https://resend.com/docs/dashboard/emails/idempotency-keys)"
	// maxKeyAge is the age at which the key may expire before the next attempt, up to an hour later.
	maxKeyAge = 23 * time.Hour
)

// responses is matched in order; the first matching row applies. docs/providers/resend.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Outcome: vendorapi.Accepted,
		Why:     "`id` becomes the `ProviderID`",
		Source:  "[send](https://resend.com/docs/api-reference/emails/send-email)",
	},
	{
		Status:  "400, 403",
		Codes:   "invalid_api_key, restricted_api_key, suspended_api_key, invalid_permission",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the API key is invalid, suspended or not allowed to send",
		Source:  errorCodes,
	},
	{
		Status:  "401",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "missing or restricted API key",
		Source:  errorCodes,
	},
	{
		Status:  "403",
		Outcome: vendorapi.Misconfigured,
		Why:     "unverified sender domain, or a recipient that a test sender does not allow",
		Source:  errorCodes,
	},
	{
		Status:  "400, 422",
		Codes:   "invalid_from_address, validation_error.Sender",
		Outcome: vendorapi.Misconfigured,
		Why:     "invalid or unverified sender",
		Source:  errorCodes,
	},
	{
		Status:  "422",
		Codes:   "invalid_access, invalid_region",
		Outcome: vendorapi.Misconfigured,
		Why:     "invalid account settings",
		Source:  errorCodes,
	},
	{
		Status:  "451",
		Outcome: vendorapi.Misconfigured,
		Why:     "Resend blocked the request for security reasons",
		Source:  errorCodes,
	},
	{
		Status:  "404",
		Codes:   "not_found.Template",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeMessage,
		Why:     "the template does not exist",
		Source:  errorCodes,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "409",
		Codes:   "concurrent_idempotent_requests, resource_locked",
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeMessage,
		Why:     "the previous attempt is still being processed",
		Source:  idempotencyDocs,
	},
	{
		Status:  "429",
		Codes:   "daily_quota_exceeded, monthly_quota_exceeded",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the account's quota is used up",
		Source:  rateLimits,
	},
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "per-second rate limit exceeded",
		Source:  rateLimits,
	},
	{
		Status:  "4xx",
		Outcome: vendorapi.Permanent,
		Why:     "invalid notification, or the key was already used for a different request",
		Source:  errorCodes + "; " + idempotencyDocs,
	},
	{
		Status:  "5xx",
		After:   maxKeyAge,
		Outcome: vendorapi.Ambiguous,
		Why:     "idempotency keys expire after 24 h",
		Source:  idempotencyDocs,
	},
	{
		Status:  "5xx",
		Outcome: vendorapi.ServerError,
		Why:     "the idempotency key prevents a duplicate",
		Source:  errorCodes + "; " + idempotencyDocs,
	},
	vendorapi.NoHTTP,
}

var senderMessage = regexp.MustCompile("(?i)invalid `from`|domain is not verified|only send testing emails|not authorized to send")

// parseResponse detects key, sender and template errors by their message, because Resend gives them generic codes.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID, Name, Message string }
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	switch {
	case strings.HasPrefix(found.Message, "API key is invalid"):
		found.Name = "invalid_api_key"
	case found.Name == "validation_error" && senderMessage.MatchString(found.Message):
		found.Name += ".Sender"
	case found.Name == "not_found" && strings.HasPrefix(found.Message, "Template"):
		found.Name += ".Template"
	}
	return found.ID, found.Name
}
