package apns

import "github.com/notifyq/notifyq/providers/internal/vendorapi"

const responseDocs = "[responses](https://developer.apple.com/documentation/usernotifications/handling-notification-responses-from-apns)"

// responses is matched in order; the first matching row applies. docs/providers/apns.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`apns-id` becomes the `ProviderID`", Source: responseDocs},
	{Status: "410", Outcome: vendorapi.Permanent, Why: "the app was uninstalled; delete the token", Source: responseDocs},
	{
		Status: "400", Codes: "BadDeviceToken, DeviceTokenNotForTopic, BadTopic, MissingTopic, TopicDisallowed", Outcome: vendorapi.Misconfigured,
		Why: "wrong topic, or a token from the other environment; the job fails if other deliveries succeed", Source: responseDocs,
	},
	{Status: "400", Codes: "IdleTimeout", Outcome: vendorapi.Retried, Why: "the connection timed out", Source: responseDocs},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "invalid key, key ID or team ID, or a key for the other environment", Source: responseDocs},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Codes: "TooManyRequests", Outcome: vendorapi.Retried, Why: "rate limit for this device only", Source: responseDocs},
	{Status: "429", Outcome: vendorapi.Throttled, Why: "the provider token changes too often; another program may be using the key", Source: responseDocs},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: responseDocs},
	{Status: "503", Outcome: vendorapi.ServerError, Why: "the server is shutting down", Source: responseDocs},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "Apple does not guarantee deduplication by `apns-id`", Source: responseDocs},
	vendorapi.NoHTTP,
}
