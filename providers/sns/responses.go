package sns

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const publishDocs = "[Publish](https://docs.aws.amazon.com/sns/latest/api/API_Publish.html)"

// invalidSender is a parameter error whose message names the sender.
const invalidSender = "InvalidParameter.Sender"

// responses is matched in order; the first matching row applies. docs/providers/sns.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`MessageId` becomes the `ProviderID`", Source: publishDocs},
	awsapi.BadCredentials,
	{
		Status:  "400, 403",
		Codes:   "OptInRequired, InvalidSecurity, MissingAuthenticationToken, InvalidAction",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the account or the endpoint cannot use SNS",
		Source:  publishDocs,
	},
	{
		Status:  "400",
		Codes:   invalidSender + ", UserError",
		Outcome: vendorapi.Misconfigured,
		Why:     "no valid sender, possibly for some countries only",
		Source:  publishDocs,
	},
	{
		Status:  "400",
		Codes:   "Throttled, KMSThrottling",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many requests",
		Source:  publishDocs,
	},
	awsapi.Denied,
	awsapi.Forbidden,
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	awsapi.TimedOut,
	awsapi.Throttled,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "too many requests",
		Source:  "[Throttled](https://docs.aws.amazon.com/sns/latest/api/API_CheckIfPhoneNumberIsOptedOut.html)",
	},
	{
		Status:  "4xx",
		Outcome: vendorapi.Permanent,
		Why:     "invalid notification; `InvalidParameter`: invalid phone number",
		Source:  publishDocs,
	},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: publishDocs},
	vendorapi.NoHTTP,
}
