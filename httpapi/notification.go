package httpapi

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

func notificationDocs() map[string]string {
	return map[string]string{
		"idempotencyKey": "Identifies the request within the tenant, so that it can be retried safely. Must be 1 to 255 bytes, " +
			"not blank and free of control characters. Keys are compared byte by byte",
		"recipient": "An email address with an optional display name, a phone number, a device token or an ID. Must be 1 to 320 " +
			"bytes, or up to 2,048 for a Web Push endpoint URL, not blank and free of control characters. " +
			"Surrounding whitespace and invisible characters are removed, as are invisible characters in an email" +
			" address and separators in an SMS number. An address that is still invalid is rejected",
		"channel": "One of the server's channels. Case-insensitive, unless two channels differ only in case",
		"payload": "Any JSON value with up to 64 levels of nesting. The default size limit is 10 MiB for EMAIL and 64 KiB for other " +
			`channels. {"$contentRef": ID} can replace any string; see POST /contents. ` +
			"The payload is passed to the provider unchanged, " +
			"without loss of numeric precision. Reading it back requires the reveal or operate scope",
		"sendAt": "The earliest delivery time, within the tenant's horizon (365 days by default). A time in the past means now. Cannot be combined" +
			" with delaySeconds",
		"delaySeconds": "Number of seconds to wait before delivery, measured by the database clock. The same horizon applies as for sendAt",
		"expiresAt":    "The time after which the notification is no longer delivered. Must be later than the earliest delivery time",
		"maxAttempts":  "The maximum number of delivery attempts. Defaults to the server's setting",
		"onAmbiguous":  "How to handle an attempt whose outcome is unknown. Defaults to the server's setting",
		"user": "An opaque ID of the person behind the recipient, by which the tenant's jobs can be listed, cancelled and erased. Must be " +
			"at most 255 bytes, not blank and free of control characters. The job waits for a worker that can resolve users",
		"group": "Names a set of the tenant's jobs that can be replaced, paused or cancelled together. Must be at most 255 bytes, " +
			"not blank and free of control characters. Do not include personal data",
		"replace": "Cancels the group's unfinished jobs from earlier requests. Requires group and a new idempotency key; " +
			"a replayed or rejected request cancels nothing",
		"category": "Selects the policy for recipient limits and quiet hours. Must start with a letter and contain only " +
			"letters, digits, '_', '.' and '-'. Case-sensitive",
		"timeZone":  "The recipient's IANA time zone, for quiet hours. Defaults to the policy's time zone",
		"sensitive": "If true, the payload is never revealed or archived, and is erased when the job ends. The job cannot be redriven",
		"fallback":  "A second message, which is sent if this notification fails or misses a deadline",
		"digest": "Collects this notification into one summary per user, recipient, channel, category and key. The payload " +
			"must be at most 64 KiB and reference no content. Cannot be combined with sensitive or fallback",
	}
}

var (
	priorities = map[string]notifyq.Priority{
		notifyq.PriorityLow.String():    notifyq.PriorityLow,
		notifyq.PriorityNormal.String(): notifyq.PriorityNormal,
		notifyq.PriorityHigh.String():   notifyq.PriorityHigh,
	}
	priorityWords = slices.Collect(maps.Keys(priorities))
)

// notificationDecoder also records which members were present.
type notificationDecoder struct {
	decoder
	n     notifyq.Notification
	given []string
}

// decodeNotification decodes one notification, named whole in errors. The payload aliases value.
func (a *apiHandler) decodeNotification(whole string, value []byte) (notifyq.Notification, []httpserver.FieldError) {
	d := notificationDecoder{decoder: decoder{
		whole: whole, required: []string{"idempotencyKey", "recipient", "channel", "payload"}, model: (*api.Notification)(nil),
	}}
	if !d.object(value) {
		return notifyq.Notification{}, d.broken
	}
	for name, member := range d.members(value) {
		d.member(string(name), member)
	}
	d.complete(d.given...)
	d.n.Channel = a.channel(string(d.n.Channel))
	if slices.Contains(d.given, "sendAt") && slices.Contains(d.given, "delaySeconds") {
		d.fault("delaySeconds", "must not be combined with sendAt")
	}
	if d.broken == nil && !a.serves(d.n.Channel) {
		d.fault("channel", "must be one of "+a.channelNames())
	}
	if f := d.n.Fallback; f != nil && d.broken == nil {
		if f.Channel = a.channel(string(f.Channel)); !a.serves(f.Channel) {
			d.fault("fallback.channel", "must be one of "+a.channelNames())
		}
	}
	return d.n, d.broken
}

func (d *notificationDecoder) member(name string, value []byte) {
	switch name {
	case "idempotencyKey":
		d.n.IdempotencyKey = d.text(name, value)
	case "recipient":
		d.n.Recipient = d.text(name, value)
	case "channel":
		d.n.Channel = notifyq.Channel(d.text(name, value))
	case "payload":
		d.n.Payload = value
	case "priority":
		if word := d.text(name, value); value[0] == '"' {
			d.n.Priority = d.priority(name, word)
		}
	case "sendAt":
		d.n.SendAt = d.time(name, value)
	case "delaySeconds":
		d.n.Delay = d.delay(name, value)
	case "expiresAt":
		d.n.ExpiresAt = d.time(name, value)
	case "maxAttempts":
		d.n.MaxAttempts = d.count(name, value, notifyq.MaxAttemptsLimit)
	case "onAmbiguous":
		d.n.OnAmbiguous = word(&d.decoder, name, value, notifyq.AmbiguousRetry, notifyq.AmbiguousPark)
	default:
		if !d.option(name, value) {
			d.unknown([]byte(name))
		}
		return
	}
	d.given = append(d.given, name)
}

func (d *decoder) priority(name, word string) notifyq.Priority {
	priority, ok := priorities[normalize(word, priorityWords)]
	if !ok {
		d.fault(name, "must be LOW, NORMAL or HIGH")
	}
	return priority
}

// delay decodes seconds, clamped to the range of a Duration. The library enforces a much lower limit.
func (d *decoder) delay(name string, value []byte) time.Duration {
	const most = int64(math.MaxInt64 / time.Second)
	seconds := d.integer(name, value)
	return time.Duration(max(-most, min(seconds, most))) * time.Second
}

// channel returns the configured channel that name refers to.
func (a *apiHandler) channel(name string) notifyq.Channel { return normalize(name, a.cfg.Channels) }

// serves reports whether notifications may name a channel.
func (a *apiHandler) serves(channel notifyq.Channel) bool {
	return len(a.cfg.Channels) == 0 || slices.Contains(a.cfg.Channels, channel)
}

func (a *apiHandler) channelNames() string {
	names := make([]string, len(a.cfg.Channels))
	for i, channel := range a.cfg.Channels {
		names[i] = string(channel)
	}
	return strings.Join(names, ", ")
}

type batchBody struct {
	Notifications []api.Notification `json:"notifications" nullable:"false" maxItems:"1000"`
}

// maxBatch is how many notifications one request may have.
const maxBatch = 1000

// decodeBatch splits a batch into undecoded notifications.
func decodeBatch(body []byte) ([][]byte, error) {
	d := decoder{whole: "body", required: []string{"notifications"}, model: (*batchBody)(nil)}
	if !d.object(body) {
		return nil, d.err()
	}
	var items [][]byte
	var given []string
	for name, value := range members(body) {
		if string(name) != "notifications" {
			d.unknown(name)
			continue
		}
		if given != nil {
			return nil, invalidJSON("body", strictjson.RuleDuplicate, "The request body has more than one notifications member.")
		}
		given = append(given, string(name))
		if d.is(value[0] == '[', "notifications", value, "must be an array") {
			items = splitBatch(&d, value)
		}
	}
	d.complete(given...)
	return items, d.err()
}

func splitBatch(d *decoder, array []byte) (items [][]byte) {
	for item := range elements(array) {
		if len(items) == maxBatch {
			d.fault("notifications", fmt.Sprintf("must be at most %d", maxBatch))
			return nil
		}
		items = append(items, item)
	}
	return items
}

// resultBody is the response to one notification of a batch: id and replayed, or error.
type resultBody struct {
	_        struct{}         `additionalProperties:"true"`
	ID       string           `json:"id,omitempty" format:"uuid"`
	Replayed *bool            `json:"replayed,omitempty" doc:"True if an identical earlier request already created the job"`
	Error    *resultErrorBody `json:"error,omitempty" doc:"Present if the notification was rejected"`
	Replaced int              `json:"replaced,omitempty" doc:"Number of pending jobs that replace cancelled. Reported on the group's first new item with replace"`
	InFlight int              `json:"inFlight,omitempty" doc:"Number of replaced jobs that were processing and may still be sent"`
}

// resultErrorBody explains why a notification was rejected.
type resultErrorBody struct {
	_      struct{}                `additionalProperties:"true"`
	Code   string                  `json:"code" example:"invalid_request"`
	Errors []httpserver.FieldError `json:"errors" nullable:"false"`
}

func refusedResult(err error) resultBody {
	f := problemFor(err)
	return resultBody{Error: &resultErrorBody{Code: f.code, Errors: append([]httpserver.FieldError{}, f.errors...)}}
}

// option decodes a member that the pre-send checks act on, and reports whether name is one.
func (d *notificationDecoder) option(name string, value []byte) bool {
	switch name {
	case "user":
		d.n.User = d.text(name, value)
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
	in := decoder{whole: "fallback", required: []string{"recipient", "channel", "payload"}, model: (*api.Fallback)(nil)}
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
	in := decoder{whole: "digest", required: []string{"windowSeconds"}, model: (*api.Digest)(nil)}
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
