package apns

import "github.com/notifyq/notifyq/providers/internal/vendorapi"

const responses = "[responses](https://developer.apple.com/documentation/usernotifications/handling-notification-responses-from-apns)"

// answers is read from its beginning, and the first row that fits counts. docs/providers/apns.md shows the same table.
var answers = vendorapi.Answers{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`apns-id` becomes the `ProviderID`", Source: responses},
	{Status: "410", Outcome: vendorapi.Permanent, Why: "the app is gone from the device: delete the token", Source: responses},
	{
		Status: "400", Codes: "BadDeviceToken, DeviceTokenNotForTopic, BadTopic, MissingTopic, TopicDisallowed", Outcome: vendorapi.Misconfigured,
		Why: "the topic, or the token is of the other environment. While others are accepted, the notification is to blame", Source: responses,
	},
	{Status: "400", Codes: "IdleTimeout", Outcome: vendorapi.Repeated, Why: "the connection timed out", Source: responses},
	{Status: "403", Outcome: vendorapi.Misconfigured, Why: "the key, its id, the team, or a key that is for the other environment", Source: responses},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{Status: "429", Codes: "TooManyRequests", Outcome: vendorapi.Repeated, Why: "too many for this device; others are not concerned", Source: responses},
	{Status: "429", Outcome: vendorapi.Slowed, Why: "the key's token changes too often: somebody else makes tokens with it", Source: responses},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "the notification is at fault", Source: responses},
	{Status: "503", Outcome: vendorapi.Away, Why: "the server is shutting down", Source: responses},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "Apple does not say that a repetition under the same `apns-id` is no second message", Source: responses},
	vendorapi.NoHTTP,
}
