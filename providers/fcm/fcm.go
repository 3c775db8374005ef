// Package fcm sends push notifications to Android, Apple and web apps through Firebase Cloud Messaging.
//
//	file, err := os.ReadFile("service-account.json")
//	push, err := fcm.New(fcm.Config{ServiceAccount: string(file)})
//
// It accepts the push payload described in docs/providers/payloads.md. Fields of the "fcm" object are merged into the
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
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/credentials"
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
	api := vendorapi.New("fcm", responses, read)
	api.UseTransport(cfg.Transport)
	api.Message = vendorapi.ErrorMessage

	baseURL, err := api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	grants, err := newGrants(api, cfg)
	if err != nil {
		return nil, err
	}

	api.Build = sender{baseURL: baseURL, grants: grants}.request
	return &Provider{api: api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := message(notifyq.Delivery{Payload: payload})
	return err
}

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one device. See docs/providers/fcm.md for how responses are classified.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Push)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type sender struct {
	baseURL string
	grants  *credentials.Cache[grant]
}

func (s sender) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	m, err := message(d)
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

func message(d notifyq.Delivery) (map[string]any, error) {
	p, err := push.Parse(d.Payload, "fcm")
	if err != nil {
		return nil, err
	}

	for name := range p.Data {
		if isReservedKey(name) {
			return nil, payload.Invalid("data", "must not use reserved keys: from, message_type, or keys beginning with google or gcm")
		}
	}

	key := d.Key.String()
	android := map[string]any{}
	headers := map[string]any{"apns-collapse-id": p.Collapse(key)}
	m := map[string]any{
		"data":    p.DataWith(key),
		"android": android,
		"apns":    map[string]any{"headers": headers},
	}
	if shown := p.Shown(); len(shown) > 0 {
		m["notification"] = shown
		android["notification"] = map[string]any{"tag": p.Collapse(key)}
	}
	if p.CollapseID != "" { // FCM keeps four per device, too few for delivery keys
		android["collapse_key"] = p.CollapseID
	}

	if err := payload.Merge(m, "fcm", p.FCM); err != nil {
		return nil, err
	}
	addUrgency(m, p, d)

	if m["topic"] != nil || m["condition"] != nil {
		return nil, payload.Invalid("fcm", "must not have topic or condition: the recipient is a device")
	}

	data, ok := m["data"].(map[string]any)
	if !ok {
		return nil, payload.Invalid("fcm", "must set data to an object or omit it")
	}
	data[push.Key] = key
	m["token"] = d.Recipient

	if size.FCMSize(m["notification"])+size.FCMSize(data) > size.FCMBytes {
		return nil, payload.Invalid("", "must have at most 4,096 bytes of notification and data")
	}
	return m, nil
}

func isReservedKey(name string) bool {
	if name == "from" || name == "message_type" {
		return true
	}
	return strings.HasPrefix(name, "google") || strings.HasPrefix(name, "gcm")
}

// read prefers FCM's error code to the generic Google API one.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct {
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
	_ = json.Unmarshal(body, &found)

	// INVALID_ARGUMENT is also the code of a bad payload, and not every response names the field.
	blamesToken := found.Error.Message == "The registration token is not a valid FCM registration token"
	for _, detail := range found.Error.Details {
		if slices.Contains(projectReasons, detail.Reason) || slices.Contains(appleReasons, detail.Reason) {
			return "", detail.Reason
		}
		for _, violation := range detail.FieldViolations {
			blamesToken = blamesToken || violation.Field == "message.token"
		}
	}

	if blamesToken && found.Error.Status == "INVALID_ARGUMENT" {
		return "", malformedToken
	}

	for _, detail := range found.Error.Details {
		if detail.ErrorCode != "" {
			return found.Name, detail.ErrorCode
		}
	}
	return found.Name, found.Error.Status
}
