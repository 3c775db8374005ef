package postmark

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes = "[error codes](https://postmarkapp.com/developer/api/overview#error-codes)"
	statuses   = "[response codes](https://postmarkapp.com/developer/api/overview#response-codes)"
)

// responses is matched in order; the first matching row applies. docs/providers/postmark.md shows the same table.
// Postmark's codes come first because a 200 can contain an error.
var responses = vendorapi.Responses{
	{Status: "200, 401, 422", Codes: "10", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid token", Source: errorCodes},
	{Status: "200, 422", Codes: "400, 401", Outcome: vendorapi.Misconfigured, Why: "the sender is not confirmed", Source: errorCodes},
	{
		Status: "200, 422", Codes: "405, 413", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
		Why: "the account is out of credit or not allowed to send", Source: errorCodes,
	},
	{
		Status: "200, 422", Codes: "412", Outcome: vendorapi.Misconfigured,
		Why: "the account is awaiting approval and can send only to the sender's domain", Source: errorCodes,
	},
	{Status: "200, 422", Codes: "1235, 1236", Outcome: vendorapi.Misconfigured, Why: "the message stream does not exist or cannot send", Source: errorCodes},
	{Status: "200, 422, 503", Codes: "100", Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Why: "maintenance", Source: errorCodes},
	{Status: "200, 422", Codes: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "too many requests", Source: errorCodes},
	{Status: "200, 422", Codes: "300, 402, 403, 406, 411", Outcome: vendorapi.Permanent, Why: "invalid notification; 300: invalid address; 406: the recipient bounced or complained", Source: errorCodes},
	{Status: "2xx", Codes: "0", Outcome: vendorapi.Accepted, Why: "`MessageID` becomes the `ProviderID`", Source: "[email](https://postmarkapp.com/developer/api/email-api)"},
	{Status: "2xx", Outcome: vendorapi.Unreadable, Why: "missing or unknown error code", Source: errorCodes},
	{Status: "401", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid token", Source: statuses},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "the request was blocked before it reached the API", Source: statuses},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "too many requests", Source: statuses},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: statuses},
	{Status: "503", Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Why: "the service is unavailable and accepted nothing", Source: statuses},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: statuses},
	vendorapi.NoHTTP,
}
