package message

import (
	"cmp"
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	maxTTL           = 28 * 24 * time.Hour // the limit of FCM and Web Push
	maxCollapseBytes = 64                  // the limit of APNs
)

// Push is a push notification. It needs a title, a body, data or vendor-specific fields.
type Push struct {
	// Title and Body are the text to display. Omit both for a silent message.
	Title string `json:"title,omitempty"`
	Body  string `json:"body,omitempty"`

	// Data is passed to the app. The key "notifyq" is reserved for the job ID.
	Data map[string]string `json:"data,omitempty"`

	// CollapseID makes the device show only the latest message with this ID. It has at most 64 ASCII characters.
	CollapseID string `json:"collapseId,omitempty"`

	// TTL is how long the message is stored for an offline device, up to 28 days, rounded up to whole seconds. With zero,
	// the message is delivered immediately or dropped. If it is nil, the job's expiry or the vendor's default applies.
	TTL *time.Duration `json:"-"`

	// Subscription is the browser's PushSubscription. Web Push requires it.
	Subscription json.RawMessage `json:"subscription,omitempty"`

	// FCM, APNs and WebPush are JSON objects that are merged into the request to that vendor.
	FCM     json.RawMessage `json:"fcm,omitempty"`
	APNs    json.RawMessage `json:"apns,omitempty"`
	WebPush json.RawMessage `json:"webpush,omitempty"`
}

// Payload validates p and returns its JSON.
func (p Push) Payload() (json.RawMessage, error) {
	var data []string
	for key, value := range p.Data {
		data = append(data, key, value)
	}

	if err := checkUTF8(map[string]string{"title": p.Title, "body": p.Body, "data": strings.Join(data, " ")}); err != nil {
		return nil, err
	}

	type fields Push // without MarshalJSON
	wire := struct {
		fields
		TTL *float64 `json:"ttl,omitempty"`
	}{fields: fields(p)}

	if p.TTL != nil {
		wire.TTL = new(math.Ceil(p.TTL.Seconds()))
	}

	return encode(wire, ParsePush)
}

// MarshalJSON calls [Push.Payload].
func (p Push) MarshalJSON() ([]byte, error) { return p.Payload() }

// ParsePush decodes and validates a push payload. The result's json.RawMessage fields are slices of payload, and are
// left for the provider to validate.
func ParsePush(payload json.RawMessage) (Push, error) {
	var p Push
	var text string // an alias of body
	err := parsePayload(payload, func(name string, value []byte) (err error) {
		switch name {
		case "title":
			p.Title, err = parseString(name, value)
		case "body":
			p.Body, err = parseString(name, value)
		case "text":
			text, err = parseString(name, value)
		case "collapseId":
			p.CollapseID, err = parseString(name, value)
		case "ttl":
			p.TTL, err = parseTTL(value)
		case "data":
			p.Data, err = parsePushData(value)
		case "subscription":
			p.Subscription = value
		case "fcm":
			p.FCM = value
		case "apns":
			p.APNs = value
		case "webpush":
			p.WebPush = value
		}
		return err
	})
	if err != nil {
		return Push{}, err
	}

	if text != "" && p.Body != "" {
		return Push{}, invalid("text", "is an alias of body; set only one")
	}
	p.Body = cmp.Or(p.Body, text)

	if err := p.check(); err != nil {
		return Push{}, err
	}
	return p, nil
}

func (p Push) check() error {
	hasContent := p.Title != "" || p.Body != "" || len(p.Data) > 0
	hasVendorFields := p.FCM != nil || p.APNs != nil || p.WebPush != nil
	if !hasContent && !hasVendorFields {
		return invalid("body", "is required")
	}

	if _, reserved := p.Data["notifyq"]; reserved {
		return invalid("data", "must not have the member notifyq")
	}

	id := p.CollapseID
	if len(id) > maxCollapseBytes || !isPrintableASCII(id) || strings.TrimSpace(id) != id {
		return invalid("collapseId", "must be at most 64 printable ASCII characters")
	}

	return nil
}

func parsePushData(value []byte) (map[string]string, error) {
	if isEmptyArray(value) {
		return nil, nil
	}

	var data map[string]string
	if err := json.Unmarshal(value, &data); err != nil {
		return nil, invalid("data", "must be an object of strings")
	}
	return data, nil
}

func parseTTL(value []byte) (*time.Duration, error) {
	const rule = "must be whole seconds, at most 2419200"

	seconds, err := strconv.ParseFloat(string(value), 64) // some encoders write 60 as 60.0
	if err != nil {
		return nil, invalid("ttl", rule)
	}
	if seconds < 0 || seconds > maxTTL.Seconds() || seconds != math.Trunc(seconds) {
		return nil, invalid("ttl", rule)
	}

	return new(time.Duration(seconds) * time.Second), nil
}
