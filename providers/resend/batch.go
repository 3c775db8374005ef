package resend

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// MaxBatch returns Config.BatchSize.
func (p *Provider) MaxBatch() int { return p.client.MaxBatch() }

// DeliverBatch sends several emails in one request and returns a result for each. A rejected email does not fail the
// others.
func (p *Provider) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	return p.client.DeliverBatch(ctx, batch)
}

// CanBatch reports whether d may be part of a batch. Large emails and emails with attachments are sent alone.
func (p *Provider) CanBatch(d notifyq.Delivery) bool {
	if !p.client.CanBatch(d) {
		return false
	}
	if !bytes.Contains(d.Payload, []byte(`"attachments"`)) { // avoids parsing; batchPath has the exact check
		return true
	}

	var found struct{ Attachments []struct{} }
	if err := json.Unmarshal(d.Payload, &found); err != nil {
		return false
	}
	return len(found.Attachments) == 0
}

func (c Config) batches() emailapi.Batches {
	return emailapi.Batches{
		Size:    c.BatchSize,
		MaxSize: 100,
		Path:    batchPath,
		Request: c.batchRequest,
		Split:   splitBatch,
	}
}

func batchPath(m *email.Message) string {
	if len(m.Attachments) > 0 {
		return ""
	}
	return "/emails/batch"
}

func (c Config) batchRequest(ctx context.Context, url string, batch []*email.Message) (*http.Request, error) {
	var files emailapi.Files
	bodies := make([]requestBody, len(batch))
	keys := sha256.New()
	for i, m := range batch {
		bodies[i] = newRequestBody(m, &files)
		keys.Write([]byte(m.Key))
	}

	req, err := files.PostJSON(ctx, url, bodies)
	if err != nil {
		return nil, err
	}

	req.Header.Set("Authorization", "Bearer "+c.Key)
	req.Header.Set("X-Batch-Validation", "permissive") // sends the valid emails and lists the others
	vendorapi.SetKey(req, "batch-"+hex.EncodeToString(keys.Sum(nil)))
	return req, nil
}

// splitBatch reads a response that lists rejected emails by index, and accepted ones in order without an index.
func splitBatch(body []byte, batchSize int) []emailapi.Item {
	var response struct {
		Data   []json.RawMessage
		Errors []struct {
			Index   *int
			Message string
		}
	}

	items := make([]emailapi.Item, batchSize)
	if err := json.Unmarshal(body, &response); err != nil {
		return items
	}

	for _, e := range response.Errors {
		if e.Index == nil || *e.Index < 0 || *e.Index >= batchSize {
			return make([]emailapi.Item, batchSize)
		}
		rejection, _ := json.Marshal(map[string]string{"name": "validation_error", "message": e.Message})
		items[*e.Index] = emailapi.Item{Status: http.StatusUnprocessableEntity, Body: rejection}
	}

	// Data has the remaining emails in order. If the counts differ, their outcomes stay unknown.
	var accepted []int
	for i, item := range items {
		if item.Status == 0 {
			accepted = append(accepted, i)
		}
	}

	if len(accepted) != len(response.Data) {
		return items
	}

	for i, result := range response.Data {
		if id, _ := parseResponse(nil, result); id != "" {
			items[accepted[i]] = emailapi.Item{Status: http.StatusOK, Body: result}
		}
	}
	return items
}
