package ses

import (
	"cmp"
	"encoding/json"
	"net/http"
	"regexp"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/awsapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	sendEmail        = "[SendEmail](https://docs.aws.amazon.com/ses/latest/APIReference-V2/API_SendEmail.html)"
	sendingErrorDocs = "[sending errors](https://docs.aws.amazon.com/ses/latest/dg/troubleshoot-error-messages.html)"
	// codeUnverified is a MessageRejected caused by an unverified identity, detected from its message.
	codeUnverified = "MessageRejected.NotVerified"
	// noConfigurationSet lists the errors that concern the configuration set.
	noConfigurationSet = "NotFoundException.ConfigurationSet, BadRequestException.ConfigurationSet, ConfigurationSetDoesNotExist"
)

// responses is matched in order; the first matching row applies. docs/providers/ses.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`MessageId` becomes the `ProviderID`", Source: sendEmail},
	{
		Status: "400",
		Codes: "AccountSuspendedException, SendingPausedException, AccountSendingPausedException, " +
			"ConfigurationSetSendingPausedException, MessageRejected.Suspended",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "sending is disabled for the account or configuration set",
		Source:  sendEmail,
	},
	{
		Status:  "400",
		Codes:   "MailFromDomainNotVerifiedException",
		Outcome: vendorapi.Misconfigured,
		Why:     "the sender's domain is not verified",
		Source:  sendEmail,
	},
	{
		Status:  "400",
		Codes:   codeUnverified,
		Outcome: vendorapi.Misconfigured,
		Why:     "the sender is not verified or, in the sandbox, the recipient is not",
		Source:  sendingErrorDocs,
	},
	awsapi.BadCredentials,
	awsapi.Denied,
	awsapi.Forbidden,
	{
		Status:  "400, 404",
		Codes:   noConfigurationSet,
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the configuration set does not exist",
		Source:  sendEmail,
	},
	{
		Status:  "404",
		Codes:   "NotFoundException",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeMessage,
		Why:     "the template does not exist",
		Source:  sendEmail,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	awsapi.TimedOut,
	awsapi.Throttled,
	{
		Status:  "400",
		Codes:   "LimitExceededException, MessageRejected.Quota",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "account limit exceeded",
		Source:  sendEmail,
	},
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "sending rate or daily quota exceeded",
		Source:  sendEmail,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: sendEmail},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: sendEmail},
	vendorapi.NoHTTP,
}

var (
	suspendedMessage = regexp.MustCompile(`(sending|account|customer) (is |has been )?(suspended|paused)`)
	quotaMessage     = regexp.MustCompile(`(quota|sending rate) exceeded`)
)

// parseResponse takes the error code from the header or the body, and strips any namespace before it and URL after it
// (https://smithy.io/2.0/aws/protocols/aws-restjson1-protocol.html#operation-error-serialization).
func parseResponse(header http.Header, body []byte) (id, code string) {
	var found struct {
		MessageID string
		Message   string
		Code      string
		Type      string `json:"__type"`
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	errorType := cmp.Or(header.Get("X-Amzn-Errortype"), found.Code, found.Type)
	code, _, _ = strings.Cut(errorType, ":")
	if _, name, ok := strings.Cut(code, "#"); ok {
		code = name
	}

	text := strings.ToLower(found.Message)
	switch {
	case code == "MessageRejected" && strings.Contains(text, "address is not verified"):
		code = codeUnverified
	case code == "MessageRejected" && suspendedMessage.MatchString(text):
		code += ".Suspended"
	case code == "MessageRejected" && quotaMessage.MatchString(text):
		code += ".Quota"
	case (code == "NotFoundException" || code == "BadRequestException") && strings.Contains(text, "configuration set"):
		code += ".ConfigurationSet"
	}

	return found.MessageID, code
}
