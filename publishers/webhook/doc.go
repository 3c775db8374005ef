// Package webhook sends events to an HTTP endpoint according to Standard Webhooks 1.0.0.
//
//	publisher, err := webhook.New(webhook.Config{
//		URL:     "https://shop.example/webhooks",
//		Secrets: []string{os.Getenv("WEBHOOK_SECRET")}, // whsec_…
//	})
//
// By default, its relay takes only notifyq's own events. To send your application's events too, set notifyq.RelayConfig.Topics.
//
// # Requests
//
// Each attempt is one POST of the event's Body, byte for byte. The headers are:
//
//	webhook-id            the event's id, the same on every attempt: receivers de-duplicate by it
//	webhook-timestamp     Unix time of this attempt, from the database clock
//	webhook-signature     "v1," and a signature for each secret, separated by spaces, over id.timestamp.body
//	X-Webhook-Event-Id    the same value as webhook-id
//	X-Webhook-Topic       the event's topic
//	X-Webhook-Key         the event's key, unless it is empty or not a valid header value
//	Content-Type          the event's, or Config.ContentType
//	User-Agent            notifyq, or as configured
//
// Event.Headers are added. They must follow the rules of notifyq.Client.PublishTx, so they can replace only Content-Type.
//
// Header names are case-insensitive, and HTTP/2 sends them in lowercase. The topic and key are sent as UTF-8. They and
// Event.Headers are not signed, so put any data that the receiver must trust in the body. A topic that is empty or has
// control characters or surrounding spaces is a permanent error. Receivers verify requests with notifyq.VerifyWebhook or
// any Standard Webhooks library.
//
// To rotate a secret, list the new secret before the old one, update the receivers, and then remove the old one.
//
// # Outcomes
//
//	condition                                          outcome
//	2xx, once the headers are read                     acknowledged
//	410                                                notifyq.Gone: the endpoint is disabled
//	3xx                                                rejected; redirects are not followed
//	502 or 504 from a gateway                          unknown
//	any other status                                   rejected
//	any failure except 410 with a valid Retry-After    also notifyq.RetryAfter, at most 24 h
//	blocked address; DNS, connection or TLS failure    not sent
//	context done before connecting                     not sent
//	timeout, lost connection or malformed response     unknown
//	invalid topic or headers                           permanent
//
// Retry-After may be whole seconds or an HTTP date, which is compared with the response's Date header. Invalid, past
// and repeated values are ignored. The relay's backoff is always the minimum delay. A run of 504 responses pauses
// the endpoint even without Retry-After. Many 429, 502 or 503 responses lower its rate, and an event's first few use no attempt.
//
// After a 2xx, the publisher drains up to 64 KB of the body to reuse the connection; read errors do not affect the
// outcome. For other statuses it keeps the first 4 KB, redacted, in an [AnswerError], and closes idle connections if
// no other request is in flight. Errors never include the URL, secrets, body or key, and connection errors include no
// data from the server.
//
// # SSRF protection
//
// The publisher connects only to public IP addresses. It blocks loopback, private, link-local, carrier-grade NAT,
// multicast and documentation ranges, and the default range of GKE's Services, including their NAT64 forms. New checks
// addresses written in the URL, and every connection is checked again after DNS resolution. Use Config.AllowCIDRs to
// allow specific ranges, and Config.BlockCIDRs to block more. Redirects are not followed, proxy environment variables
// are ignored, and ports that browsers block, such as 25, are rejected.
//
// # Caveats
//
//   - Events are sent at least once, and in order only if they set Event.Ordered.
//   - With http://, events are sent in cleartext. The signature still detects tampering.
//   - Requests are not compressed, and responses are not decompressed.
package webhook
