package sendgrid

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	statuses     = "[errors](https://www.twilio.com/docs/sendgrid/api-reference/how-to-use-the-sendgrid-v3-api/errors)"
	responseDocs = "[responses](https://www.twilio.com/docs/sendgrid/api-reference/how-to-use-the-sendgrid-v3-api/responses)"
	limits       = "[limits](https://www.twilio.com/docs/sendgrid/api-reference/how-to-use-the-sendgrid-v3-api/rate-limits)"
)

// responses is matched in order; the first matching row applies. docs/providers/sendgrid.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`X-Message-Id` becomes the `ProviderID`", Source: "[send](https://www.twilio.com/docs/sendgrid/api-reference/mail-send/mail-send)"},
	{Status: "401", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid key or no credit", Source: responseDocs},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "unverified sender, or blocked after repeated bad requests", Source: responseDocs},
	{Status: "451", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "data residency rules require another region", Source: statuses},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "rate-limited until `X-RateLimit-Reset`", Source: limits},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: statuses},
	{Status: "503", Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Why: "the API is not available", Source: responseDocs},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: statuses},
	vendorapi.NoHTTP,
}
