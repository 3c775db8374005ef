package ses

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	sendEmail = "[SendEmail](https://docs.aws.amazon.com/ses/latest/APIReference-V2/API_SendEmail.html)"
	sending   = "[sending errors](https://docs.aws.amazon.com/ses/latest/dg/troubleshoot-error-messages.html)"
	// unverified is a MessageRejected caused by an unverified identity, detected from its message.
	unverified = "MessageRejected.NotVerified"
	// noConfigurationSet is a NotFoundException whose message names a configuration set.
	noConfigurationSet = "NotFoundException.ConfigurationSet"
)

// responses is matched in order; the first matching row applies. docs/providers/ses.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`MessageId` becomes the `ProviderID`", Source: sendEmail},
	{
		Status: "400", Codes: "AccountSuspendedException, SendingPausedException", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
		Why: "sending is disabled for the account", Source: sendEmail,
	},
	{
		Status: "400", Codes: "MailFromDomainNotVerifiedException", Outcome: vendorapi.Misconfigured,
		Why: "the sender's domain is not verified", Source: sendEmail,
	},
	{
		Status: "400", Codes: unverified, Outcome: vendorapi.Misconfigured,
		Why: "the sender is not verified or, in the sandbox, the recipient is not", Source: sending,
	},
	awsapi.BadCredentials,
	awsapi.Denied,
	awsapi.Forbidden,
	{
		Status: "404", Codes: noConfigurationSet, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
		Why: "the configuration set does not exist", Source: sendEmail,
	},
	{
		Status: "404", Codes: "NotFoundException", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeMessage,
		Why: "the template does not exist", Source: sendEmail,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	awsapi.Throttled,
	{Status: "400", Codes: "LimitExceededException", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "account limit exceeded", Source: sendEmail},
	{Status: "429", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Why: "sending rate or daily quota exceeded", Source: sendEmail},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: sendEmail},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: sendEmail},
	vendorapi.NoHTTP,
}
