package ses

import (
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	sendEmail = "[SendEmail](https://docs.aws.amazon.com/ses/latest/APIReference-V2/API_SendEmail.html)"
	sending   = "[sending errors](https://docs.aws.amazon.com/ses/latest/dg/troubleshoot-error-messages.html)"
	// unverified is a MessageRejected for which no mail is to blame. Only its message tells.
	unverified = "MessageRejected.NotVerified"
)

// answers is read from its beginning, and the first row that fits counts. docs/providers/ses.md shows the same table.
var answers = vendorapi.Answers{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`MessageId` becomes the `ProviderID`", Source: sendEmail},
	{
		Status: "400", Codes: "AccountSuspendedException, SendingPausedException, MailFromDomainNotVerifiedException", Outcome: vendorapi.Misconfigured,
		Why: "the account may not send, or not from this domain", Source: sendEmail,
	},
	{
		Status: "400", Codes: unverified, Outcome: vendorapi.Misconfigured,
		Why: "the message says that an address is not verified: the sender's, or in the sandbox the recipient's", Source: sending,
	},
	awsapi.Denied,
	awsapi.Forbidden,
	{Status: "404", Codes: "NotFoundException", Outcome: vendorapi.Misconfigured, Why: "no such template, or configuration set", Source: sendEmail},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	awsapi.Throttled,
	{Status: "400", Codes: "LimitExceededException", Outcome: vendorapi.Slowed, Why: "a limit of the account", Source: sendEmail},
	{Status: "429", Outcome: vendorapi.Slowed, Why: "too many mails in a second, or in a day", Source: sendEmail},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "the notification is at fault", Source: sendEmail},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "without idempotency keys a repetition may be a second mail", Source: sendEmail},
	vendorapi.NoHTTP,
}
