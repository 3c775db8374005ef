package twilio

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes    = "[error codes](https://www.twilio.com/docs/api/errors)"
	rateLimitDocs = "[20429](https://www.twilio.com/docs/api/errors/20429)"
	// conversationLimit is the code for too many messages between two numbers.
	conversationLimit = "14107"
)

// responses is matched in order; the first matching row applies. docs/providers/twilio.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Outcome: vendorapi.Accepted,
		Why:     "`sid` becomes the `ProviderID`",
		Source:  "[messages](https://www.twilio.com/docs/messaging/api/message-resource)",
	},
	{
		Status:  "401",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid account or secret",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "21211, 21265, 21266, 21268, 21610, 21614, 21635",
		Outcome: vendorapi.Permanent,
		Why:     "the number is invalid, cannot receive texts or is unsubscribed (21610)",
		Source:  errorCodes,
		Suppress: vendorapi.Suppress{
			"21610": notifyq.SuppressionStop,
			"21211": notifyq.SuppressionInvalid,
			"21614": notifyq.SuppressionInvalid,
		},
	},
	{
		Status:  "4xx",
		Codes:   "10001, 10002, 20003, 20005, 20008, 20010, 20011, 20012, 20426, 21470, 21471, 21472, 30002, 30037, 90010",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the account is inactive or not allowed to send",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "21402, 21502, 21609, 21626, 21701, 21702, 21704, 21705, 23001, 23002, 23003, 23004, 23005, 23006",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid status URL, messaging service or redaction settings",
		Source:  errorCodes,
	},
	{
		Status: "4xx",
		Codes: "21210, 21212, 21213, 21267, 21401, 21601, 21603, 21606, 21607, 21616, 21657, 21659, 21660, 21661, 21662, 21663, 21668, " +
			"21703, 21708, 21709, 21711, 21712, 21715, 21717, " +
			"21733, 21790, 21910, 30018, 30024, 30032, 30033, 30034, 30035, 30040, 30041, 30042, 30043, 30125, 30126, " +
			"63001, 63002, 63007, 63008, 63020, 63051, 63109, 63111, 63112",
		Outcome: vendorapi.Misconfigured,
		Why:     "the sender is invalid, unregistered or not ready, possibly for some countries only",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "21408, 21608, 21612, 572002",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeRecipient,
		Why:     "the account has not enabled the country, a trial has not verified the number, or this sender cannot reach it",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "21730",
		Outcome: vendorapi.ServerError,
		Scope:   notifyq.ScopeProvider,
		Why:     "maintenance",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   conversationLimit,
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeRecipient,
		Why:     "too many messages to this number; retried after 30 s",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "21611, 30001, 30022, 30023, 30027, 63018",
		Outcome: vendorapi.Throttled,
		Why:     "the sender's queue is full, or a carrier's or WhatsApp's limit is reached",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "20429, 30454, 60728, 63017, 63038",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "the account's rate or message limit is reached",
		Source:  errorCodes,
	},
	{
		Status:  "4xx",
		Codes:   "572006",
		Outcome: vendorapi.Misconfigured,
		Why:     "a trial sends only Twilio's templates",
		Source:  "Users' reports",
	},
	{Status: "4xx", Codes: "20006, 20403", Outcome: vendorapi.Misconfigured, Why: "access denied", Source: errorCodes},
	{
		Status:  "403",
		Outcome: vendorapi.Misconfigured,
		Why:     "the account is not allowed to make this request",
		Source:  errorCodes,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "rate-limited; the request was not processed",
		Source:  rateLimitDocs,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: errorCodes},
	{
		Status:  "5xx",
		Outcome: vendorapi.Ambiguous,
		Why:     "a retry may send a duplicate",
		Source:  "[20500](https://www.twilio.com/docs/api/errors/20500)",
	},
	vendorapi.NoHTTP,
}
