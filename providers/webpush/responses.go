package webpush

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	autopush = "[Mozilla](https://mozilla-services.github.io/autopush-rs/errors.html)"
	apple    = "[Apple](https://developer.apple.com/documentation/usernotifications/sending-web-push-notifications-in-web-apps-and-browsers)"
	// subscriptionLimit is Apple's code for too many requests to one subscription.
	subscriptionLimit = "TooManyRequests"
	// keyMismatch is Apple's code for a subscription that was created with another VAPID key.
	keyMismatch = "VapidPkHashMismatch"
)

var appleReasons = []string{
	subscriptionLimit, keyMismatch, "BadAuthorizationHeader", "BadJwtToken", "BadVapidPublicKey", "BadTtl", "BadUrgency",
	"BadWebPushRequest", "BadWebPushToken", "BadWebPushTopic", "BadPath", "ExpiredToken", "IdleTimeout", "PayloadTooLarge",
	"Unregistered", "InternalServerError", "ServiceUnavailable", "Shutdown",
}

// responses is matched in order; the first matching row applies. docs/providers/webpush.md shows the same table. No
// scope is inferred or wider than the push host: the recipient chooses the endpoint and must not slow other hosts.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "the push service stored the message", Source: "RFC 8030, 5"},
	{
		Status:   "404, 410",
		Outcome:  vendorapi.Permanent,
		Why:      "the subscription has expired; delete it",
		Source:   "RFC 8030, 7.3; " + autopush,
		Suppress: vendorapi.Suppress{vendorapi.AnyCode: notifyq.SuppressionInvalid},
	},
	{
		Status:  "400, 403",
		Codes:   keyMismatch,
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeRecipient,
		Why:     "the browser subscribed with a different key",
		Source:  apple,
	},
	{
		Status:  "400",
		Codes:   "BadAuthorizationHeader, BadJwtToken, BadVapidPublicKey",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeDestination,
		Why:     "the VAPID key or subject was rejected",
		Source:  apple,
	},
	{
		Status:  "400",
		Codes:   "IdleTimeout",
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeDestination,
		Why:     "the connection timed out",
		Source:  apple,
	},
	{
		Status:  "401, 403",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeDestination,
		Why:     "the browser subscribed with a different key, or the subject was rejected",
		Source:  "RFC 8292, 4.2; " + autopush + "; " + apple,
	},
	{
		Status:  "3xx, 405",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeDestination,
		Why:     "the endpoint is not a push service; redirects are not followed",
		Source:  "RFC 9110, 15.4, 15.5.6",
	},
	withDestinationScope(vendorapi.NotProcessed),
	{
		Status:  "429",
		Codes:   subscriptionLimit,
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeRecipient,
		Why:     "rate limit for this subscription only",
		Source:  apple,
	},
	{
		Status:  "406, 429",
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeDestination,
		Why:     "rate-limited; Microsoft uses 406",
		Source:  "RFC 8030, 8.4; [Microsoft](https://learn.microsoft.com/en-us/windows/apps/design/shell/tiles-and-notifications/push-request-response-headers)",
	},
	{
		Status:  "4xx",
		Outcome: vendorapi.Permanent,
		Why:     "invalid notification; 413: too large",
		Source:  "RFC 8030, 7.2; " + autopush,
	},
	{
		Status:  "503",
		Outcome: vendorapi.Retried,
		Scope:   notifyq.ScopeDestination,
		Why:     "the push service is overloaded",
		Source:  "RFC 9110, 15.6.4; " + autopush,
	},
	{
		Status:  "5xx",
		Outcome: vendorapi.Ambiguous,
		Scope:   notifyq.ScopeDestination,
		Why:     "the message may have been accepted",
		Source:  "RFC 9110, 15.6",
	},
	withDestinationScope(vendorapi.NoHTTP),
}

func withDestinationScope(row vendorapi.Response) vendorapi.Response {
	row.Scope = notifyq.ScopeDestination
	return row
}
