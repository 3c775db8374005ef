package httpapi

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// documentNotification adds the descriptions that are too long for struct tags.
func (a *apiHandler) documentNotification() {
	docs := map[string]string{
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
		"sendAt": "The earliest time to send, within the tenant's horizon (365 days by default). A time in the past means now. Cannot be combined" +
			" with delaySeconds",
		"delaySeconds": "Number of seconds to wait before sending, measured by the database clock. The same horizon applies as for sendAt",
		"expiresAt":    "The time after which the notification is no longer sent. Must be later than the earliest time to send",
		"maxAttempts":  "The maximum number of attempts. Defaults to the server's setting",
		"onAmbiguous":  "How to handle an attempt whose outcome is unknown. Defaults to the server's setting",
		"user": "An opaque ID of the person behind the recipient, by which the tenant's jobs can be listed, cancelled and erased. Must be " +
			"at most 255 bytes, not blank and free of control characters. The job waits for a worker that can resolve users",
		"group": "Names a set of the tenant's jobs that can be replaced, paused or cancelled together. Must be at most 255 bytes, " +
			"not blank and free of control characters. Do not include personal data",
		"replace": "Cancels the group's unfinished jobs from earlier requests. Requires group and a new idempotency key; " +
			"a repeated or rejected request cancels nothing",
		"category": "Selects the policy for recipient limits and quiet hours. Must start with a letter and contain only " +
			"letters, digits, '_', '.' and '-'. Case-sensitive",
		"timeZone":  "The recipient's IANA time zone, for quiet hours. Defaults to the policy's time zone",
		"sensitive": "If true, the payload is never revealed or archived, and is erased when the job ends. The job cannot be redriven",
		"fallback":  "A second message, which is sent if this notification fails or misses a deadline",
		"digest": "Collects this notification into one summary per user, recipient, channel, category and key. The payload " +
			"must be at most 64 KiB and reference no content. Cannot be combined with sensitive or fallback",
	}

	schema := a.schemas().Map()["Notification"]
	for name, doc := range docs {
		schema.Properties[name].Description = doc
	}
}

// decodeNotification decodes one notification, which errors refer to as field. The payload aliases value.
func (a *apiHandler) decodeNotification(field string, value []byte) (notifyq.Notification, error) {
	var req api.Notification
	d := decode.Decoder{Served: a.channels()}
	given := d.Object(field, "", value, reflect.ValueOf(&req).Elem())

	notification := notifyq.Notification{
		IdempotencyKey: req.IdempotencyKey,
		Recipient:      req.Recipient,
		Channel:        a.channels().Normalize(req.Channel),
		Payload:        req.Payload.RawMessage,
		Priority:       api.Priorities[req.Priority],
		SendAt:         timeOf(req.SendAt),
		Delay:          api.Duration(req.DelaySeconds),
		ExpiresAt:      timeOf(req.ExpiresAt),
		MaxAttempts:    req.MaxAttempts,
		OnAmbiguous:    normalize(req.OnAmbiguous, ambiguousPolicies),
		User:           req.User,
		Group:          req.Group,
		Replace:        req.Replace,
		Category:       req.Category,
		TimeZone:       req.TimeZone,
		Sensitive:      req.Sensitive,
	}

	if slices.Contains(given, "fallback") {
		f := &req.Fallback
		notification.Fallback = &notifyq.Fallback{
			After:     api.Duration(f.AfterSeconds),
			Recipient: f.Recipient,
			Channel:   a.channels().Normalize(f.Channel),
			Payload:   f.Payload.RawMessage,
			ExpiresAt: timeOf(f.ExpiresAt),
		}
	}

	if slices.Contains(given, "digest") {
		notification.Digest = &notifyq.Digest{Key: req.Digest.Key, Window: api.Duration(req.Digest.WindowSeconds)}
	}

	if slices.Contains(given, "sendAt") && slices.Contains(given, "delaySeconds") {
		d.AddError("delaySeconds", "must not be combined with sendAt")
	}
	if err := fieldsError(d.Errors); err != nil {
		return notification, err
	}

	if !a.channels().Has(notification.Channel) {
		return notification, invalidRequest("channel", "must be one of "+a.channels().Names())
	}
	if notification.Fallback != nil && !a.channels().Has(notification.Fallback.Channel) {
		return notification, invalidRequest("fallback.channel", "must be one of "+a.channels().Names())
	}

	return notification, nil
}

var ambiguousPolicies = []notifyq.AmbiguousPolicy{notifyq.AmbiguousRetry, notifyq.AmbiguousPark}

type batchBody struct {
	Notifications []api.Notification `json:"notifications" nullable:"false" maxItems:"1000"`
}

// maxBatch is how many notifications one request may have.
const maxBatch = 1000

// splitBatch returns a batch's undecoded notifications. It cannot use the decoder, which needs strict JSON; see checkJSON.
func splitBatch(body []byte) ([][]byte, error) {
	const field = "notifications"
	if !decode.IsObject(body) {
		return nil, invalidRequest("body", "must be an object")
	}

	var (
		d               decode.Decoder
		items           [][]byte
		found           bool
		reportedUnknown bool
	)
	for name, value := range strictjson.Members(body) {
		if name != field {
			if !reportedUnknown {
				d.AddError("body", decode.UnknownRule("field", name, []string{field}))
				reportedUnknown = true
			}
			continue
		}

		if found {
			return nil, invalidJSON("body", strictjson.RuleDuplicate, "The request body has more than one notifications member.")
		}
		found = true

		d.Expect(decode.IsArray(value), field, value, "must be an array")
		for i, item := range strictjson.Elements(value) {
			if i == maxBatch {
				d.AddError(field, fmt.Sprintf("must be at most %d", maxBatch))
				break
			}
			items = append(items, item)
		}
	}

	if !found {
		d.AddError(field, "is required")
	}

	return items, fieldsError(d.Errors)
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
	p := problemFor(err)
	return resultBody{Error: &resultErrorBody{
		Code:   p.code,
		Errors: append([]httpserver.FieldError{}, p.errors...), // never null
	}}
}
