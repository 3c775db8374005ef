// Package httpprovider delivers notifications by posting them to your own HTTP endpoint, such as a gateway in front
// of an email, SMS or push service.
//
//	provider, err := httpprovider.New(httpprovider.Config{URL: "https://gateway.example/send"})
//
// # Requests
//
// Each attempt is one POST with a JSON body and the delivery key in the Idempotency-Key header:
//
//	{"deliveryKey":"0199…","attempt":1,"recipient":"…","channel":"EMAIL","payload":{…}}
//
// With Config.RawBody, the body is only the payload.
//
// If the job's trace context is a W3C traceparent, it is sent in the Traceparent header. The job's priority and expiry
// are sent in Notifyq-Priority and Notifyq-Expires-At.
//
// The payload is passed through byte for byte. The delivery key is the job ID and stays the same across retries and
// redrives. The endpoint should deduplicate by it; otherwise a worker crash just after delivery can cause a
// duplicate.
//
// Credentials in the URL are sent as basic authentication, which requires https except on loopback. Use Config.Header
// for other credentials.
//
// If Config.Secrets is set, requests are signed according to Standard Webhooks 1.0.0, with the delivery key as the
// webhook-id. The endpoint can call notifyq.VerifyWebhook to reject forged, modified or stale requests.
//
// # Outcomes
//
// See [docs/providers/http.md] for how responses are classified. Requests without a response are classified as follows:
//
//	DNS, connection or TLS failure                  unavailable
//	certificate verification failure                misconfigured
//	timeout or lost connection after connecting     ambiguous
//
// A 5xx is retried, even one from a proxy whose backend accepted the request, so deduplication matters here too. For an
// at-most-once job, any 5xx but 503 is ambiguous unless notifyq.ProviderConfig.Deduplicates is set.
// For an unknown recipient, return 400, 410 or 422; a 404 is treated as a wrong URL.
//
// The "id" field of a 2xx JSON response, a string or a number, becomes the receipt's ProviderID. Other responses
// produce a [StatusError] with the status, a redacted message, and the "code" field if it is an identifier or number
// that does not occur in the notification. Errors never include the URL, headers, recipient or payload.
//
// Retry-After may be whole seconds or an HTTP date, which is compared with the response's Date header. The delay is
// capped at 24 h. Invalid, past and repeated values are ignored.
//
// # Connections
//
// Connections are reused. Proxy environment variables are ignored, and responses are not decompressed. The provider
// reads at most 64 KiB of a response body, for at most 2 s. The context passed to Deliver limits the whole call.
//
// [docs/providers/http.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/http.md
package httpprovider
