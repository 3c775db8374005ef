package mailgun

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	codes    = "[response codes](https://documentation.mailgun.com/docs/mailgun/quickstart-guide/responses)"
	messages = "[messages](https://documentation.mailgun.com/docs/mailgun/api-reference/send/mailgun/messages)"
)

// responses is matched in order; the first matching row applies. docs/providers/mailgun.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`id` becomes the `ProviderID`", Source: messages},
	{Status: "401", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid key", Source: codes},
	{
		Status: "402, 403", Outcome: vendorapi.Misconfigured,
		Why: "account problem, unverified domain, or a recipient that a sandbox does not allow", Source: codes + "; RFC 9110, 15.5.3",
	},
	{Status: "404", Outcome: vendorapi.Misconfigured, Why: "the domain is unknown, was only just added, or is in the other region", Source: codes},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "too many requests", Source: codes},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: codes},
	{
		Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate; emails have been delivered despite a 5xx",
		Source: codes + "; [a report](https://feedback.mailgun.com/users/921341509-marketsmart)",
	},
	vendorapi.NoHTTP,
}
