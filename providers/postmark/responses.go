package postmark

import (
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes = "[error codes](https://postmarkapp.com/developer/api/overview#error-codes)"
	statuses   = "[response codes](https://postmarkapp.com/developer/api/overview#response-codes)"
)

// responses is matched in order; the first matching row applies. docs/providers/postmark.md shows the same table.
// Postmark's codes come first because a 200 can contain an error.
var responses = vendorapi.Responses{
	{
		Status:  "200, 401, 422",
		Codes:   "10",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid token",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422",
		Codes:   "300.Sender, 400, 401",
		Outcome: vendorapi.Misconfigured,
		Why:     "the sender is invalid or not confirmed",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422",
		Codes:   "405, 413, 422, 1480",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the account is out of credit, or the account, server or IP address is not allowed to send",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422",
		Codes:   "412",
		Outcome: vendorapi.Misconfigured,
		Why:     "the account is awaiting approval and can send only to the sender's domain",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422",
		Codes:   "1235, 1236",
		Outcome: vendorapi.Misconfigured,
		Why:     "the message stream does not exist or cannot send",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422, 503",
		Codes:   "100",
		Outcome: vendorapi.ServerError,
		Scope:   notifyq.ScopeProvider,
		Why:     "maintenance",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422",
		Codes:   "101",
		Outcome: vendorapi.Ambiguous,
		Why:     "internal error; a retry may send a duplicate",
		Source:  errorCodes,
	},
	{
		Status:  "200, 422",
		Codes:   "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many requests",
		Source:  errorCodes,
	},
	{
		Status:      "200, 422",
		Codes:       "300, 402, 403, 406, 411",
		Outcome:     vendorapi.Permanent,
		Why:         "invalid notification; 300: invalid address; 406: the recipient bounced or complained",
		Source:      errorCodes,
		Suppress:    vendorapi.Suppress{"406": notifyq.SuppressionBounce},
		MayBeOptOut: true,
	},
	{
		Status:  "2xx",
		Codes:   "0",
		Outcome: vendorapi.Accepted,
		Why:     "`MessageID` becomes the `ProviderID`; the code may be absent",
		Source:  "[email](https://postmarkapp.com/developer/api/email-api)",
	},
	{
		Status:  "2xx",
		Outcome: vendorapi.Unreadable,
		Why:     "unknown error code, or neither a code nor a `MessageID`",
		Source:  errorCodes,
	},
	{
		Status:  "401",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid token",
		Source:  statuses,
	},
	{
		Status:  "403",
		Outcome: vendorapi.Misconfigured,
		Why:     "the request was blocked before it reached the API",
		Source:  statuses,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many requests",
		Source:  statuses,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: statuses},
	{
		Status:  "503",
		Outcome: vendorapi.ServerError,
		Scope:   notifyq.ScopeProvider,
		Why:     "the service is unavailable and accepted nothing",
		Source:  statuses,
	},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: statuses},
	vendorapi.NoHTTP,
}

// Values of Postmark's ErrorCode.
const (
	codeAccepted          = "0"
	codeInvalidRequest    = "300"
	codeInactiveRecipient = "406"
)

var senderMessage = regexp.MustCompile(`(?i)^(invalid|error parsing|the) ['"]?from\b`)

// parseResponse distinguishes an invalid sender from the other validation errors, which share code 300.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found struct {
		MessageID string
		Message   string
		ErrorCode json.Number
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	code = found.ErrorCode.String()
	if code == codeInvalidRequest && senderMessage.MatchString(found.Message) {
		code += ".Sender"
	}
	return found.MessageID, code
}

// checkInactive handles a successful response that lists suppressed addresses. Postmark sends to the other recipients.
func checkInactive(body []byte, m *email.Message) error {
	_, inactive, _ := strings.Cut(vendorapi.ErrorMessage(body), "inactive addresses")
	if emailapi.Mentions(inactive, m.To.Email) {
		err := errors.New("postmark: the recipient is inactive; only the active cc and bcc addresses got the email")
		err = notifyq.Suppress(vendorapi.MayBeOptOut(err), notifyq.SuppressionBounce)
		return notifyq.WithCode(err, codeInactiveRecipient)
	}

	for _, address := range m.Recipients()[1:] {
		if emailapi.Mentions(inactive, address) {
			m.Drop(address, "Postmark lists the address as inactive")
		}
	}
	return nil
}
