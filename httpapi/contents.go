package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
)

// contentBody documents an upload.
type contentBody struct {
	Content string `json:"content" minLength:"1" doc:"The string to store, such as an HTML body or a base64 attachment"`
}

// storedContentBody is the response to an upload.
type storedContentBody struct {
	_  struct{} `additionalProperties:"true"`
	ID string   `json:"id" doc:"The value for $contentRef"`
}

func (a *api) storeContentEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "store-content", Method: http.MethodPost, Path: "/contents", Summary: "Store shared content",
			Description: `Stores a string and returns its ID. The tenant's payloads can use {"$contentRef": ID} in place of the ` +
				"string. Storing the same string again returns the same ID. Content is kept for at least 24 hours and as long " +
				"as a job uses it.",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeSchedule,
		body:      &bodyType{model: contentBody{}, example: `{"content": "<p>Our news for May</p>"}`, maxBytes: a.maxScheduleBytes()},
		successes: []success{{status: http.StatusOK, doc: "The content's ID", body: storedContentBody{}}},
		serve:     storeContent,
	}
}

func storeContent(ctx context.Context, c *call) (reply, error) {
	text, err := decodeContent(c.body)
	if err != nil {
		return reply{}, err
	}
	id, err := c.client.StoreContent(ctx, text)
	return reply{body: storedContentBody{ID: id}}, err
}

func decodeContent(body []byte) (text string, err error) {
	d := decoder{whole: "body", model: (*contentBody)(nil)}
	if !d.object(body) {
		return "", d.err()
	}
	for name, value := range d.members(body) {
		if string(name) == "content" {
			text = d.text("content", value)
		} else {
			d.unknown(name)
		}
	}
	return text, d.err()
}

// maxScheduleBytes returns the body limit that admits the largest payload. It is capped at an actor's share of the
// memory, because a larger body would get 429 on every retry.
func (a *api) maxScheduleBytes() int64 {
	const envelopeBytes = 64 << 10
	return max(maxBodyBytes, min(int64(a.cfg.Client.PayloadLimit(""))+envelopeBytes, a.cfg.MaxMemoryBytes/2-1))
}
