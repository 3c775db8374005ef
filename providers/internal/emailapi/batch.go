package emailapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/declared"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// maxBatchBytes limits the payloads of one batch. It leaves a margin below Postmark's 50 MB.
	maxBatchBytes         = 32 << 20
	maxBatchResponseBytes = 1 << 20
)

// Batches describes a vendor's batch endpoint.
type Batches struct {
	// Size is the configured batch size.
	Size int

	// MaxSize is the vendor's limit.
	MaxSize int

	// Path returns the path of the batch endpoint that accepts m, or "" if m must be sent alone.
	Path func(m *email.Message) string

	// Request returns the request that sends a batch of at least two emails with the same path.
	Request func(ctx context.Context, url string, batch []*email.Message) (*http.Request, error)

	// Split converts a successful response into the n responses that single requests would have had.
	Split func(body []byte, n int) []Item
}

// Item is the response for one email of a batch. The zero value means that its outcome is unknown.
type Item struct {
	Status int
	Body   []byte
}

type batchEntry struct {
	delivery notifyq.Delivery
	message  *email.Message
	result   *notifyq.DeliveryResult
}

// MaxBatch implements notifyq.BatchProvider.
func (c *Client) MaxBatch() int { return c.vendor.Batches.Size }

// CanBatch reports whether d is small enough for a full batch.
func (c *Client) CanBatch(d notifyq.Delivery) bool {
	return len(d.Payload) <= maxBatchBytes/max(c.MaxBatch(), 1)
}

// DeliverBatch implements notifyq.BatchProvider.
func (c *Client) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	results := make([]notifyq.DeliveryResult, len(batch))
	byPath := map[string][]batchEntry{}
	for i, d := range batch {
		m, err := c.prepare(d)
		if err != nil {
			results[i].Err = err
			continue
		}

		path := c.vendor.Batches.Path(m)
		byPath[path] = append(byPath[path], batchEntry{delivery: d, message: m, result: &results[i]})
	}

	for path, entries := range byPath {
		// The same jobs must produce the same request, for vendors that deduplicate batches.
		slices.SortStableFunc(entries, func(a, b batchEntry) int { return strings.Compare(a.message.Key, b.message.Key) })
		c.sendBatch(ctx, path, entries)
	}

	for i := range results {
		results[i].Err = c.markIfBatching(results[i].Err)
	}
	return results
}

func (c *Client) sendBatch(ctx context.Context, path string, entries []batchEntry) {
	if path == "" || len(entries) == 1 {
		for _, e := range entries {
			e.result.Receipt, e.result.Err = c.send(ctx, e.delivery, e.message)
		}
		return
	}

	messages := messagesOf(entries)
	reply, err := c.api.Send(ctx, maxBatchResponseBytes, func(ctx context.Context) (*http.Request, error) {
		return c.vendor.Batches.Request(ctx, c.baseURL()+path, messages)
	})
	if err != nil {
		c.splitOrFail(ctx, path, entries, err)
		return
	}
	if reply.Status/100 != 2 {
		c.splitOrFail(ctx, path, entries, c.batchError(reply, entries))
		return
	}

	c.handleBatchReply(ctx, entries, reply)
}

// splitOrFail handles an error that applies to a whole batch.
func (c *Client) splitOrFail(ctx context.Context, path string, entries []batchEntry, err error) {
	if mayConcernOneEmail(err, messagesOf(entries)) {
		// Nothing was sent, so bisect to find the email at fault.
		half := len(entries) / 2
		c.sendBatch(ctx, path, entries[:half])
		c.sendBatch(ctx, path, entries[half:])
		return
	}

	for _, e := range entries {
		e.result.Err = err
	}
}

func messagesOf(entries []batchEntry) []*email.Message {
	messages := make([]*email.Message, len(entries))
	for i, e := range entries {
		messages[i] = e.message
	}
	return messages
}

func (c *Client) handleBatchReply(ctx context.Context, entries []batchEntry, reply vendorapi.Reply) {
	for i, item := range c.vendor.Batches.Split(reply.Body, len(entries)) {
		e := entries[i]
		if item.Status == 0 {
			e.result.Err = notifyq.Ambiguous(errors.New(c.api.Name + ": the batch response has no result for this email"))
			continue
		}

		itemReply := reply
		itemReply.Status = item.Status
		itemReply.Body = item.Body
		e.result.Receipt, e.result.Err = c.handleReply(ctx, e.delivery, e.message, itemReply)
	}
}

// batchError classifies a response that applies to the whole batch.
func (c *Client) batchError(reply vendorapi.Reply, entries []batchEntry) error {
	// The message may quote any of the emails, so it is redacted against all of them.
	all := entries[0].delivery
	all.Payload = []byte("[")
	for _, e := range entries {
		all.Payload = fmt.Appendf(all.Payload, "%s,%s,", strconv.Quote(e.delivery.Recipient), e.delivery.Payload)
	}
	all.Payload[len(all.Payload)-1] = ']' // replaces the last comma

	_, err := c.classify(reply, all)
	return withoutDeduplication(err, reply.Status)
}

// markIfBatching keeps the worker's bound on duplicates, because the retry may be part of another batch.
func (c *Client) markIfBatching(err error) error {
	if c.MaxBatch() > 1 && notifyq.IsAmbiguous(err) {
		return declared.Mark(err, declared.ErrKeyMayChange)
	}
	return err
}

// withoutDeduplication makes err ambiguous if only an idempotency key made a retry safe. With batching, the retry may
// have a different key.
func withoutDeduplication(err error, status int) error {
	if !vendorapi.MayBeAccepted(status) {
		return err
	}

	// The error is rebuilt to drop any mark that says nothing was accepted.
	unmarked := errors.New(err.Error())
	return notifyq.WithCode(notifyq.AmbiguousResponse(unmarked), notifyq.CodeOf(err))
}

// mayConcernOneEmail reports whether a single email may have caused the rejection of its batch.
func mayConcernOneEmail(err error, batch []*email.Message) bool {
	if !notifyq.IsMisconfigured(err) || notifyq.ScopeOf(err) == notifyq.ScopeProvider {
		return notifyq.IsPermanent(err)
	}

	// A configuration error can concern one email only if the senders or the templates differ.
	return slices.ContainsFunc(batch, func(m *email.Message) bool {
		return m.From != batch[0].From || templateID(m) != templateID(batch[0])
	})
}

func templateID(m *email.Message) string {
	if m.Template == nil {
		return ""
	}
	return m.Template.ID
}
