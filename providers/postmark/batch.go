package postmark

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
)

// MaxBatch returns Config.BatchSize.
func (p *Provider) MaxBatch() int { return p.client.MaxBatch() }

// DeliverBatch sends several emails in one request and returns a result for each. A rejected email does not fail the
// others.
func (p *Provider) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	return p.client.DeliverBatch(ctx, batch)
}

// CanBatch reports whether d may be part of a batch. Large emails are sent alone.
func (p *Provider) CanBatch(d notifyq.Delivery) bool { return p.client.CanBatch(d) }

func (c Config) batches() emailapi.Batches {
	return emailapi.Batches{
		Size:    c.BatchSize,
		MaxSize: 500,
		Path:    batchPath,
		Request: c.batchRequest,
		Split:   splitBatch,
	}
}

func batchPath(m *email.Message) string {
	if m.Template != nil {
		return "/email/batchWithTemplates"
	}
	return "/email/batch"
}

func (c Config) batchRequest(ctx context.Context, url string, batch []*email.Message) (*http.Request, error) {
	var files emailapi.Files
	bodies := make([]requestBody, len(batch))
	for i, m := range batch {
		bodies[i] = c.newRequestBody(m, &files)
	}

	if batch[0].Template != nil {
		return c.newPostRequest(ctx, url, &files, struct{ Messages []requestBody }{Messages: bodies})
	}

	return c.newPostRequest(ctx, url, &files, bodies)
}

// splitBatch reads a response that has one result per email, in order.
func splitBatch(body []byte, n int) []emailapi.Item {
	items := make([]emailapi.Item, n)

	var results []json.RawMessage
	if err := json.Unmarshal(body, &results); err != nil {
		return items
	}
	if len(results) != n {
		return items
	}

	for i, result := range results {
		items[i] = emailapi.Item{Status: http.StatusUnprocessableEntity, Body: result}
		if _, code := parseResponse(nil, result); code == "" || code == codeAccepted {
			items[i].Status = http.StatusOK
		}
	}
	return items
}
