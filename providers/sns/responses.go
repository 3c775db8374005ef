package sns

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const publish = "[Publish](https://docs.aws.amazon.com/sns/latest/api/API_Publish.html)"

// responses is matched in order; the first matching row applies. docs/providers/sns.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`MessageId` becomes the `ProviderID`", Source: publish},
	awsapi.BadCredentials,
	awsapi.Denied,
	awsapi.Forbidden,
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	awsapi.Throttled,
	{
		Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "too many requests",
		Source: "[Throttled](https://docs.aws.amazon.com/sns/latest/api/API_CheckIfPhoneNumberIsOptedOut.html)",
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification; `InvalidParameter`: invalid phone number", Source: publish},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: publish},
	vendorapi.NoHTTP,
}
