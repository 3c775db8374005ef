package message

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/wire/mailaddr"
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
	var text string
	texts := map[string]*string{"title": &p.Title, "body": &p.Body, "text": &text, "collapseId": &p.CollapseID}

	objects := map[string]*json.RawMessage{
		"subscription": &p.Subscription,
		"fcm":          &p.FCM,
		"apns":         &p.APNs,
		"webpush":      &p.WebPush,
	}

	err := parsePayload(payload, func(name string, value []byte) (err error) {
		switch {
		case texts[name] != nil:
			*texts[name], err = parseString(name, value)
		case objects[name] != nil:
			*objects[name] = value
		case name == "ttl":
			p.TTL, err = parseTTL(value)
		case name == "data" && !isEmptyArray(value) && json.Unmarshal(value, &p.Data) != nil:
			err = invalid(name, "must be an object of strings")
		}

		return err
	})
	if err != nil {
		return Push{}, err
	}
	if text != "" && p.Body != "" {
		return Push{}, invalid("text", "is an alias of body; set only one")
	}

	p.Body += text
	_, reserved := p.Data["notifyq"]
	switch id := p.CollapseID; {
	case p.Title == "" && p.Body == "" && len(p.Data) == 0 && p.FCM == nil && p.APNs == nil && p.WebPush == nil:
		return Push{}, invalid("body", "is required")
	case reserved:
		return Push{}, invalid("data", "must not have the member notifyq")
	case len(id) > maxCollapseBytes || !mailaddr.IsASCII(id) || !mailaddr.IsHeaderSafe(id) || strings.TrimSpace(id) != id:
		return Push{}, invalid("collapseId", "must be at most 64 printable ASCII characters")
	}

	return p, nil
}

func parseTTL(value []byte) (*time.Duration, error) {
	seconds, err := strconv.ParseFloat(string(value), 64) // some encoders write 60 as 60.0
	if err != nil || seconds < 0 || seconds > maxTTL.Seconds() || seconds != math.Trunc(seconds) {
		return nil, invalid("ttl", "must be whole seconds, at most 2419200")
	}
	return new(time.Duration(seconds) * time.Second), nil
}
