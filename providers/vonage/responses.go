package vonage

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	statusDocs    = "[status codes](https://developer.vonage.com/messaging/sms/guides/troubleshooting-sms)"
	multipartDocs = "[parts](https://developer.vonage.com/messaging/sms/guides/concatenation-and-encoding)"
	// codePartial is a synthetic code for a multipart message that was only partly accepted.
	codePartial = "partial"
)

// responses is matched in order; the first matching row applies. docs/providers/vonage.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Codes:   "0",
		Outcome: vendorapi.Accepted,
		Why:     "the first `message-id` becomes the `ProviderID`",
		Source:  statusDocs,
	},
	{
		Status:  "2xx",
		Codes:   codePartial,
		Outcome: vendorapi.Ambiguous,
		Why:     "only some parts were accepted; a retry duplicates them",
		Source:  multipartDocs,
	},
	{
		Status:  "2xx",
		Codes:   "4, 8, 9, 11, 14, 19, 32",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "problem with the credentials, account or balance",
		Source:  statusDocs,
	},
	{
		Status:  "2xx",
		Codes:   "15, 23",
		Outcome: vendorapi.Misconfigured,
		Why:     "invalid sender or callback URL; sender rules differ by country",
		Source:  statusDocs,
	},
	{
		Status:  "2xx",
		Codes:   "29",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeRecipient,
		Why:     "a trial account sends to listed numbers only",
		Source:  statusDocs,
	},
	{
		Status:  "2xx",
		Codes:   "2.setting, 3.setting",
		Outcome: vendorapi.Misconfigured,
		Why:     "the missing or invalid parameter is the sender or a credential",
		Source:  statusDocs,
	},
	{
		Status:  "2xx",
		Codes:   "1, 10",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many messages or connections",
		Source:  statusDocs,
	},
	{
		Status:   "2xx",
		Codes:    "2, 3, 6, 7, 12, 16, 20, 22, 33, 34",
		Outcome:  vendorapi.Permanent,
		Why:      "invalid notification; 6: unknown prefix; 7: number barred; 12: too long; 33: number deactivated",
		Source:   statusDocs,
		Suppress: vendorapi.Suppress{"33": notifyq.SuppressionInvalid},
	},
	{
		Status:  "2xx",
		Codes:   "5, 13",
		Outcome: vendorapi.Ambiguous,
		Why:     "internal error while processing the message",
		Source:  statusDocs,
	},
	{Status: "2xx", Outcome: vendorapi.Unreadable, Why: "missing or unknown status", Source: statusDocs},
	{
		Status:  "401, 402",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid key or no credit",
		Source:  "RFC 9110, 15.5.2, 15.5.3",
	},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "access denied", Source: "RFC 9110, 15.5.4"},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many requests",
		Source:  "RFC 6585, 4",
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: "RFC 9110, 15.5"},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: "RFC 9110, 15.6"},
	vendorapi.NoHTTP,
}
