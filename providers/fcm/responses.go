package fcm

import (
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	errorCodes = "[error codes](https://firebase.google.com/docs/reference/fcm/rest/v1/ErrorCode)"
	quotas     = "[quotas](https://firebase.google.com/docs/cloud-messaging/throttling-and-quotas)"
	// malformedToken is an INVALID_ARGUMENT that blames the token.
	malformedToken = "INVALID_ARGUMENT.Token"
)

// These reasons appear in the details of a general error, such as INVALID_ARGUMENT, and show that a setting is at fault.
var (
	projectReasons = []string{
		"SERVICE_DISABLED", "BILLING_DISABLED", "CONSUMER_INVALID", "CONSUMER_SUSPENDED", "RESOURCE_PROJECT_INVALID", "USER_PROJECT_DENIED",
		"ACCESS_TOKEN_SCOPE_INSUFFICIENT",
	}
	appleReasons = []string{"BadTopic", "TopicDisallowed", "DeviceTokenNotForTopic"}
)

// responses is matched in order; the first matching row applies. docs/providers/fcm.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Outcome: vendorapi.Accepted,
		Why:     "`name` becomes the `ProviderID`",
		Source:  "[send](https://firebase.google.com/docs/reference/fcm/rest/v1/projects.messages/send)",
	},
	{
		Status:   "404",
		Codes:    "UNREGISTERED",
		Outcome:  vendorapi.Permanent,
		Why:      "the app was uninstalled; delete the token",
		Source:   errorCodes,
		Suppress: vendorapi.Suppress{"UNREGISTERED": notifyq.SuppressionInvalid},
	},
	{
		Status:   "400",
		Codes:    malformedToken,
		Outcome:  vendorapi.Permanent,
		Why:      "the token is malformed; delete it",
		Source:   errorCodes,
		Suppress: vendorapi.Suppress{malformedToken: notifyq.SuppressionInvalid},
	},
	{
		Status:  "403",
		Codes:   "SENDER_ID_MISMATCH",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeRecipient,
		Why:     "the token belongs to another project",
		Source:  errorCodes,
	},
	{
		Status:  "401",
		Codes:   "UNAUTHENTICATED",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid service account",
		Source:  errorCodes,
	},
	{
		Status:  "400, 403",
		Codes:   strings.Join(projectReasons, ", "),
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the project or the credentials cannot use FCM",
		Source:  "[reasons](https://github.com/googleapis/googleapis/blob/master/google/api/error_reason.proto)",
	},
	{
		Status:  "400",
		Codes:   strings.Join(appleReasons, ", ") + ", APNS_AUTH_ERROR, FAILED_PRECONDITION",
		Outcome: vendorapi.Misconfigured,
		Why:     "the app's settings in Firebase are wrong",
		Source:  errorCodes,
	},
	{
		Status:  "401, 403",
		Outcome: vendorapi.Misconfigured,
		Why:     "missing permissions; `THIRD_PARTY_AUTH_ERROR`: invalid APNs or Web Push credentials in Firebase",
		Source:  errorCodes,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Why:     "project or device quota exceeded",
		Source:  errorCodes + "; " + quotas,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: errorCodes},
	{Status: "503", Outcome: vendorapi.ServerError, Why: "FCM is overloaded", Source: errorCodes},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: errorCodes},
	vendorapi.NoHTTP,
}
