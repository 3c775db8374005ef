// Package push parses the payload shared by all push providers.
package push

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/notifyq/notifyq/providers/internal/payload"
)

const (
	// Key is the name under which a device gets the delivery key.
	Key = "notifyq"
	// maxTTL is what FCM and push services of browsers keep a message for at most.
	maxTTL = 28 * 24 * time.Hour
	// maxCollapseBytes is Apple's limit.
	maxCollapseBytes = 64
)

// Payload is what all vendors can show.
type Payload struct {
	Title, Body string
	// Data is for the app.
	Data map[string]string
	// CollapseID is the same for messages of which the last replaces the others. Empty is the delivery key's place.
	CollapseID string
	// TTL is how long the message is stored for an offline device. Nil means the vendor's default.
	TTL *time.Duration
	// Others are the members that this package does not know: the vendors' own.
	Others map[string]json.RawMessage
}

// Parse reads a payload for the vendor whose own members are in the object called vendor. Its errors are *notifyq.InvalidError inside,
// and hold no contents.
func Parse(raw json.RawMessage, vendor string) (Payload, error) {
	p := Payload{Others: map[string]json.RawMessage{}}
	var text string
	texts := map[string]*string{"title": &p.Title, "body": &p.Body, "text": &text, "collapseId": &p.CollapseID}
	err := payload.EachMember(raw, func(name string, value json.RawMessage) error {
		switch into := texts[name]; {
		case into != nil:
			if json.Unmarshal(value, into) != nil {
				return payload.Invalid(name, "must be a string")
			}
		case name == "data":
			if json.Unmarshal(value, &p.Data) != nil {
				return payload.Invalid(name, "must be an object of strings")
			}
		case name == "ttl":
			return p.readTTL(value)
		default:
			p.Others[name] = value
		}
		return nil
	})
	if err != nil {
		return Payload{}, err
	}
	if text != "" && p.Body != "" {
		return Payload{}, payload.Invalid("text", "is an alias of body; set only one")
	}
	p.Body += text
	own := string(p.Others[vendor])
	_, taken := p.Data[Key]
	switch {
	case p.Title == "" && p.Body == "" && len(p.Data) == 0 && (own == "" || own == "null"):
		return Payload{}, payload.Invalid("body", "is required")
	case taken:
		return Payload{}, payload.Invalid("data", "must not have the member "+Key)
	case len(p.CollapseID) > maxCollapseBytes || !printable(p.CollapseID):
		return Payload{}, payload.Invalid("collapseId", fmt.Sprintf("must be at most %d printable ASCII characters", maxCollapseBytes))
	}
	return p, nil
}

func (p *Payload) readTTL(value json.RawMessage) error {
	if string(value) == "null" {
		return nil
	}
	seconds, err := strconv.ParseUint(string(value), 10, 32)
	ttl := time.Duration(seconds) * time.Second
	if err != nil || ttl > maxTTL {
		return payload.Invalid("ttl", "must be whole seconds, at most 2419200")
	}
	p.TTL = &ttl
	return nil
}

// printable is for what becomes a header.
func printable(text string) bool {
	for _, r := range text {
		if r < ' ' || r > '~' {
			return false
		}
	}
	return utf8.ValidString(text) && (text == "" || text[0] != ' ' && text[len(text)-1] != ' ')
}

// DataWith is the data for the app, and the delivery key.
func (p Payload) DataWith(key string) map[string]any {
	data := map[string]any{Key: key}
	for name, value := range p.Data {
		data[name] = value
	}
	return data
}

// Shown is what the device shows: title and body, without what is empty.
func (p Payload) Shown() map[string]any {
	shown := map[string]any{}
	if p.Title != "" {
		shown["title"] = p.Title
	}
	if p.Body != "" {
		shown["body"] = p.Body
	}
	return shown
}

// Collapse is the CollapseID, or else the delivery key: then only a repetition of the same notification replaces it.
func (p Payload) Collapse(key string) string { return cmp.Or(p.CollapseID, key) }

// Expiration is when a message with a TTL ends, as APNs wants it: 0 is now or never.
func Expiration(ttl time.Duration, now time.Time) string {
	if ttl == 0 {
		return "0"
	}
	return strconv.FormatInt(now.Add(ttl).Unix(), 10)
}
