// Package fcm sends push notifications to Android, Apple and web apps through Firebase Cloud Messaging.
//
//	file, err := os.ReadFile("service-account.json")
//	push, err := fcm.New(fcm.Config{ServiceAccount: string(file)})
//
// It accepts the push payload described in [docs/providers/payloads.md]. Fields of the "fcm" object are merged into the
// FCM message. The recipient is a device's registration token.
//
// # Duplicates
//
// FCM has no idempotency keys. If a request gets no response or a 5xx other than 503, the outcome is ambiguous: the
// job's OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it. The delivery key is the
// Android tag and the APNs collapse ID, so a duplicate replaces the original on screen.
//
// # Receipts
//
// The app receives the delivery key in the data field "notifyq" and can use it to confirm delivery. The receipt's
// ProviderID is the FCM message name.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Authentication, quotas and the
// size calculation are unverified. Topics and conditions are not supported.
//
// [docs/providers/payloads.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/payloads.md
package fcm

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/cloud/credentials"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/push"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the FCM API.
const DefaultURL = "https://fcm.googleapis.com"

// Config configures a Provider. The zero value uses Application Default Credentials.
type Config struct {
	// ServiceAccount is the contents of a service account's JSON key file from the Firebase console. The account
	// needs permission to send messages. The default is Google's Application Default Credentials.
	ServiceAccount string `json:"-"`

	// ProjectID is the Firebase project. The default is the project of the credentials, or else GOOGLE_CLOUD_PROJECT.
	ProjectID string

	// URL overrides DefaultURL, for example in tests.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "fcm") }

// Provider sends push messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("fcm", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Message = errorMessage

	baseURL, err := api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	grants, err := newGrantCache(api, cfg)
	if err != nil {
		return nil, err
	}

	api.Build = sender{baseURL: baseURL, grants: grants}.buildRequest
	return &Provider{api: api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := buildMessage(notifyq.Delivery{Payload: payload})
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one device. See [docs/providers/fcm.md] for how responses are classified.
//
// [docs/providers/fcm.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/fcm.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Push)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type sender struct {
	baseURL string
	grants  *credentials.Cache[grant]
}

func (s sender) buildRequest(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	m, err := buildMessage(d)
	if err != nil {
		return nil, err
	}

	grant, err := s.grants.Get(ctx)
	if err != nil {
		return nil, err
	}

	url := s.baseURL + "/v1/projects/" + grant.project + "/messages:send"
	req, err := vendorapi.PostJSON(ctx, url, map[string]any{"message": m})
	if err != nil {
		return nil, err
	}

	req.Header.Set("Authorization", "Bearer "+grant.token)
	if grant.quotaProject != "" {
		req.Header.Set("X-Goog-User-Project", grant.quotaProject)
	}
	return req, nil
}

func buildMessage(delivery notifyq.Delivery) (map[string]any, error) {
	parsed, err := push.Parse(delivery.Payload, "fcm")
	if err != nil {
		return nil, err
	}

	for name := range parsed.Data {
		if isReservedKey(name) {
			return nil, payload.Invalid("data", "must not use reserved keys: from, message_type, or keys beginning with google or gcm")
		}
	}

	key := delivery.Key.String()
	android := map[string]any{}
	headers := map[string]any{"apns-collapse-id": parsed.Collapse(key)}
	msg := map[string]any{
		"data":    parsed.DataWith(key),
		"android": android,
		"apns":    map[string]any{"headers": headers},
	}
	if shown := parsed.Shown(); len(shown) > 0 {
		msg["notification"] = shown
		android["notification"] = map[string]any{"tag": parsed.Collapse(key)}
	}

	// The delivery key is not used as a collapse key, because FCM keeps only four collapse keys per device.
	if parsed.CollapseID != "" {
		android["collapse_key"] = parsed.CollapseID
	}

	if err := payload.Merge(msg, "fcm", parsed.FCM); err != nil {
		return nil, err
	}
	addUrgency(msg, parsed, delivery)

	// The payload's fcm member may override anything except the recipient and the delivery key.
	if msg["topic"] != nil || msg["condition"] != nil {
		return nil, payload.Invalid("fcm", "must not have topic or condition: the recipient is a device")
	}

	data, ok := msg["data"].(map[string]any)
	if !ok {
		return nil, payload.Invalid("fcm", "must set data to an object or omit it")
	}
	data[push.Key] = key
	msg["token"] = delivery.Recipient

	if size.FCMSize(msg["notification"])+size.FCMSize(data) > size.FCMBytes {
		return nil, payload.Invalid("", "must have at most 4,096 bytes of notification and data")
	}
	return msg, nil
}

func isReservedKey(name string) bool {
	if name == "from" || name == "message_type" {
		return true
	}
	return strings.HasPrefix(name, "google") || strings.HasPrefix(name, "gcm")
}

// parseResponse prefers FCM's error code to the generic Google API one.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var response struct {
		Name  string
		Error struct {
			Status  string
			Message string
			Details []struct {
				ErrorCode       string
				Reason          string
				FieldViolations []struct{ Field string }
			}
		}
	}
	_ = json.Unmarshal(body, &response) // a malformed body leaves the fields empty

	// INVALID_ARGUMENT is also the code of a bad payload, and not every response names the field.
	blamesToken := response.Error.Message == "The registration token is not a valid FCM registration token"
	for _, detail := range response.Error.Details {
		if slices.Contains(projectReasons, detail.Reason) || slices.Contains(appleReasons, detail.Reason) {
			return "", detail.Reason
		}
		for _, violation := range detail.FieldViolations {
			blamesToken = blamesToken || violation.Field == "message.token"
		}
	}

	if blamesToken && response.Error.Status == "INVALID_ARGUMENT" {
		return "", malformedToken
	}

	for _, detail := range response.Error.Details {
		if detail.ErrorCode != "" {
			return response.Name, detail.ErrorCode
		}
	}
	return response.Name, response.Error.Status
}

// errorMessage adds the first invalid field, because the message may say only "Request contains an invalid argument."
func errorMessage(body []byte) string {
	var response struct {
		Error struct {
			Details []struct {
				FieldViolations []struct{ Field, Description string }
			}
		}
	}
	_ = json.Unmarshal(body, &response) // a malformed body leaves the fields empty

	text := vendorapi.ErrorMessage(body)
	for _, detail := range response.Error.Details {
		for _, violation := range detail.FieldViolations {
			if !strings.Contains(text, violation.Description) {
				return vendorapi.JoinMessages(text, strings.TrimPrefix(violation.Field+": "+violation.Description, ": "))
			}
		}
	}
	return text
}
