package postmark

import "github.com/notifyq/notifyq/providers/internal/vendorapi"

const (
	errorCodes = "[error codes](https://postmarkapp.com/developer/api/overview#error-codes)"
	statuses   = "[response codes](https://postmarkapp.com/developer/api/overview#response-codes)"
)

// answers is read from its beginning, and the first row that fits counts. docs/providers/postmark.md shows the same table. Postmark's own
// codes come first, since some answers of 200 hold a refusal.
var answers = vendorapi.Answers{
	{Status: "200, 401, 422", Codes: "10", Outcome: vendorapi.Misconfigured, Why: "the token", Source: errorCodes},
	{Status: "200, 422", Codes: "400, 401", Outcome: vendorapi.Misconfigured, Why: "the sender is not confirmed", Source: errorCodes},
	{Status: "200, 422", Codes: "405, 412, 413", Outcome: vendorapi.Misconfigured, Why: "the account is pending, has no credit, or may not send", Source: errorCodes},
	{Status: "200, 422", Codes: "1235, 1236", Outcome: vendorapi.Misconfigured, Why: "no such message stream, or one that does not send", Source: errorCodes},
	{Status: "200, 422, 503", Codes: "100", Outcome: vendorapi.Away, Why: "maintenance", Source: errorCodes},
	{Status: "200, 422", Codes: "429", Outcome: vendorapi.Slowed, Why: "too many requests", Source: errorCodes},
	{Status: "200, 422", Codes: "300, 402, 403, 406, 411", Outcome: vendorapi.Permanent, Why: "the notification is at fault: 300 no valid address, 406 a recipient that bounced or complained", Source: errorCodes},
	{Status: "2xx", Codes: "0", Outcome: vendorapi.Accepted, Why: "`MessageID` becomes the `ProviderID`", Source: "[email](https://postmarkapp.com/developer/api/email-api)"},
	{Status: "2xx", Outcome: vendorapi.Ambiguous, Why: "no code, or an unknown one", Source: errorCodes},
	{Status: "401, 403", Outcome: vendorapi.Misconfigured, Why: "the token, or a filter before the API", Source: statuses},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Outcome: vendorapi.Slowed, Why: "too many requests", Source: statuses},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "the notification is at fault", Source: statuses},
	{Status: "503", Outcome: vendorapi.Away, Why: "the service is out of order, and takes nothing", Source: statuses},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "without idempotency keys a repetition may be a second mail", Source: statuses},
	vendorapi.NoHTTP,
}
