package notifyq

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/wire/signature"
)

// DefaultWebhookTolerance is the default maximum difference between a webhook's timestamp and the receiver's clock. It
// covers both clock skew and transit time.
const DefaultWebhookTolerance = 5 * time.Minute

// ErrWebhookSignature means that a webhook request failed verification. Respond with 401 and discard the request. The
// error text names the failed check and never includes request data or secrets.
var ErrWebhookSignature = errors.New("notifyq: webhook verification failed")

// VerifyWebhook authenticates a request sent by package publishers/webhook and returns the event ID. The request must
// be signed with one of the secrets, and its timestamp must be within tolerance of the current time. A zero tolerance
// means [DefaultWebhookTolerance].
//
// body must be the raw request body. secrets holds up to 10 secrets in any order, which allows rotation. Each is 24 to
// 64 bytes in base64, with an optional "whsec_" prefix; surrounding white space is ignored.
//
// The scheme is Standard Webhooks 1.0.0, so other conforming senders can be verified too. One matching signature is
// enough, and unknown signature versions are skipped. Signatures are compared in constant time.
//
// VerifyWebhook returns [ErrWebhookSignature] if verification fails, or an [*InvalidError] if secrets or tolerance is
// invalid. Always deduplicate by event ID: the sender retries until it gets a 2xx response, and a request replayed
// within the tolerance passes verification.
func VerifyWebhook(header http.Header, body []byte, secrets []string, tolerance time.Duration) (eventID string, err error) {
	keys, err := signature.ParseSecrets(secrets)
	if err != nil {
		return "", invalid("secrets", err.Error())
	}
	switch {
	case tolerance < 0:
		return "", invalid("tolerance", "must not be negative")
	case tolerance == 0:
		tolerance = DefaultWebhookTolerance
	}
	id, timestamp := webhookHeader(header, signature.HeaderID), webhookHeader(header, signature.HeaderTimestamp)
	if len(id) > 1 || len(timestamp) > 1 {
		return "", fmt.Errorf("%w: %s and %s must not be repeated", ErrWebhookSignature, signature.HeaderID, signature.HeaderTimestamp)
	}
	message := signature.Message{
		ID:         strings.Join(id, ""),
		Timestamp:  strings.Join(timestamp, ""),
		Signatures: strings.Join(webhookHeader(header, signature.HeaderSignature), " "),
		Body:       body,
	}
	if err := signature.Verify(keys, message, time.Now(), tolerance); err != nil {
		return "", fmt.Errorf("%w: %w", ErrWebhookSignature, err)
	}
	return message.ID, nil
}

// webhookHeader looks up a header case-insensitively, because maps built outside net/http may have non-canonical keys.
func webhookHeader(header http.Header, name string) (values []string) {
	for key, list := range header {
		if strings.EqualFold(key, name) {
			values = append(values, list...)
		}
	}
	return values
}
