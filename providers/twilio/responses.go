package twilio

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes = "[error codes](https://www.twilio.com/docs/api/errors)"
	tooMany    = "[20429](https://www.twilio.com/docs/api/errors/20429)"
)

// responses is matched in order; the first matching row applies. docs/providers/twilio.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`sid` becomes the `ProviderID`", Source: "[messages](https://www.twilio.com/docs/messaging/api/message-resource)"},
	{Status: "401", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid account or secret", Source: errorCodes},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "the account is not allowed to make this request", Source: errorCodes},
	{
		Status: "4xx", Codes: "21212, 21401, 21601, 21603, 21606, 21607, 21659, 21660, 21661, 21701, 21703, 21705, 21790", Outcome: vendorapi.Misconfigured,
		Why: "invalid sender or messaging service", Source: errorCodes,
	},
	{Status: "4xx", Codes: "21608", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Why: "a trial account sends to verified numbers only", Source: errorCodes},
	{Status: "4xx", Codes: "21730", Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Why: "maintenance", Source: "[21730](https://www.twilio.com/docs/api/errors/21730)"},
	{
		Status: "4xx", Codes: "21611", Outcome: vendorapi.Throttled, Why: "the sender's queue is full",
		Source: "[21611](https://www.twilio.com/docs/api/errors/21611)",
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "rate-limited; the request was not processed", Source: tooMany},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification; 21211: invalid number; 21610: unsubscribed; 21614: not a mobile number", Source: errorCodes},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: "[20500](https://www.twilio.com/docs/api/errors/20500)"},
	vendorapi.NoHTTP,
}
