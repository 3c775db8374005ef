package httpapi

import (
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

type fallbackBody struct {
	AfterSeconds int64         `json:"afterSeconds,omitempty" minimum:"0" maximum:"31536000" doc:"The deadline, counted from the notification's due time. If it is 0 or omitted, only a failure starts the fallback"`
	Recipient    string        `json:"recipient" minLength:"1" maxLength:"2048" example:"+14155550123"`
	Channel      string        `json:"channel" minLength:"1" maxLength:"64" example:"SMS"`
	Payload      payloadSchema `json:"payload"`
	ExpiresAt    time.Time     `json:"expiresAt,omitempty" doc:"Defaults to the notification's expiresAt. It requires that member and must not be earlier"`
}

type digestBody struct {
	Key           string `json:"key,omitempty" maxLength:"255" example:"post-17" doc:"Separates the digests of one recipient, channel and category"`
	WindowSeconds int64  `json:"windowSeconds" minimum:"1" maximum:"7776000" example:"600" doc:"How long to collect items, counted from the first item's due time"`
}

// option decodes a member that the pre-send gate acts on, and reports whether name is one.
func (d *notificationDecoder) option(name string, value []byte) bool {
	switch name {
	case "group":
		d.n.Group = d.text(name, value)
	case "replace":
		d.n.Replace = d.boolean(name, value)
	case "category":
		d.n.Category = d.text(name, value)
	case "timeZone":
		d.n.TimeZone = d.text(name, value)
	case "sensitive":
		d.n.Sensitive = d.boolean(name, value)
	case "fallback":
		d.n.Fallback = d.fallback(value)
	case "digest":
		d.n.Digest = d.digest(value)
	default:
		return false
	}
	return true
}

func (d *decoder) fallback(object []byte) *notifyq.Fallback {
	in := decoder{whole: "fallback", required: []string{"recipient", "channel", "payload"}, model: (*fallbackBody)(nil)}
	var f notifyq.Fallback
	d.decodeMember(&in, object, func(name string, value []byte) {
		switch name {
		case "afterSeconds":
			f.After = in.delay(name, value)
		case "recipient":
			f.Recipient = in.text(name, value)
		case "channel":
			f.Channel = notifyq.Channel(in.text(name, value))
		case "payload":
			f.Payload = value
		case "expiresAt":
			f.ExpiresAt = in.time(name, value)
		default:
			in.unknown([]byte(name))
		}
	})
	return &f
}

func (d *decoder) digest(object []byte) *notifyq.Digest {
	in := decoder{whole: "digest", required: []string{"windowSeconds"}, model: (*digestBody)(nil)}
	var digest notifyq.Digest
	d.decodeMember(&in, object, func(name string, value []byte) {
		switch name {
		case "key":
			digest.Key = in.text(name, value)
		case "windowSeconds":
			digest.Window = in.delay(name, value)
		default:
			in.unknown([]byte(name))
		}
	})
	return &digest
}

// decodeMember decodes a nested object with in, and reports its errors by path, such as fallback.channel.
func (d *decoder) decodeMember(in *decoder, object []byte, member func(name string, value []byte)) {
	if in.object(object) {
		var given []string
		for name, value := range in.members(object) {
			member(string(name), value)
			if slices.Contains(in.required, string(name)) {
				given = append(given, string(name))
			}
		}
		in.complete(given...)
	}
	for _, e := range in.broken {
		if e.Field != in.whole {
			e.Field = in.whole + "." + e.Field
		}
		d.fault(e.Field, e.Rule)
	}
}
