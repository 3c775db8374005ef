package apns

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const responseDocs = "[responses](https://developer.apple.com/documentation/usernotifications/handling-notification-responses-from-apns)"

// responses is matched in order; the first matching row applies. docs/providers/apns.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`apns-id` becomes the `ProviderID`", Source: responseDocs},
	{
		Status:   "410",
		Outcome:  vendorapi.Permanent,
		Why:      "the app was uninstalled; delete the token",
		Source:   responseDocs,
		Suppress: vendorapi.Suppress{vendorapi.AnyCode: notifyq.SuppressionInvalid},
	},
	{
		Status:  "400",
		Codes:   "BadDeviceToken, DeviceTokenNotForTopic",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeRecipient,
		Why:     "a token of another environment or app; the job fails only if others of its tenant succeed",
		Source:  responseDocs,
	},
	{
		Status:  "400",
		Codes:   "BadTopic, MissingTopic, TopicDisallowed, InvalidPushType, DuplicateHeaders",
		Outcome: vendorapi.Misconfigured,
		Why:     "wrong topic or push type, or a proxy repeated a header",
		Source:  responseDocs,
	},
	{
		Status:  "400",
		Codes:   "IdleTimeout",
		Outcome: vendorapi.Retried,
		Why:     "the connection timed out",
		Source:  responseDocs,
	},
	{
		Status:  "403",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid key, key ID or team ID, or a key for the other environment",
		Source:  responseDocs,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Codes:   "TooManyRequests",
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeRecipient,
		Why:     "rate limit for this device only",
		Source:  responseDocs,
	},
	{
		Status:  "429",
		Codes:   "TooManyProviderTokenUpdates",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "the provider token changes too often; another program may be using the key",
		Source:  responseDocs,
	},
	{Status: "429", Outcome: vendorapi.Throttled, Why: "too many requests", Source: "RFC 6585, 4"},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: responseDocs},
	{
		Status:  "503",
		Outcome: vendorapi.ServerError,
		Scope:   notifyq.ScopeProvider,
		Why:     "the server is shutting down",
		Source:  responseDocs,
	},
	{
		Status:  "5xx",
		Outcome: vendorapi.Ambiguous,
		Why:     "Apple does not guarantee deduplication by `apns-id`",
		Source:  responseDocs,
	},
	vendorapi.NoHTTP,
}
