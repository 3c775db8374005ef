package httpapi

import (
	"context"
	"errors"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/content"
)

const (
	// Validating and storing a batch takes about six times its size, plus the body itself.
	storingFactor = 6
	// storingMemory is shared by large bodies. A body that needs more is stored alone.
	storingMemory = storingFactor * maxBatchBytes
	// Batches up to smallBatchBytes do not wait for that memory; the connection slots already bound them.
	smallBatchBytes = 1 << 20
	// spareConnections stay free for grouped calls, which usually need two, and for a newly arriving actor.
	spareConnections = 3
)

// quotas are the resources divided among actors, so that one cannot starve the others.
type quotas struct {
	requests *quota.Total // concurrent requests
	memory   *quota.Total // for bodies and responses
	storing  *quota.Total // memory for batches being stored
	database *quota.Total // connections, for calls that each hold one
}

func newQuotas(cfg *Config) quotas {
	return quotas{
		requests: quota.New(int64(cfg.MaxRequests)),
		memory:   quota.New(cfg.MaxMemoryBytes),
		storing:  quota.New(storingMemory),
		database: quota.NewTurns(int64(cfg.PoolSize), int64(min(spareConnections, cfg.PoolSize/2))),
	}
}

// requestQuota is what one request holds, from authentication until its response is written.
type requestQuota struct {
	request  *quota.Part
	memory   *quota.Part
	storing  *quota.Part
	database *quota.Part
}

func (s *quotas) forRequest(actor string) *requestQuota {
	return &requestQuota{
		request:  s.requests.Part(actor),
		memory:   s.memory.Part(actor),
		storing:  s.storing.Part(actor),
		database: s.database.Part(actor),
	}
}

func (q *requestQuota) releaseAll() {
	q.releaseSlot()
	q.memory.Release()
	q.request.Release()
}

// acquireSlot waits for storing memory and then for a connection, so that no request holds a connection while it waits
// for memory.
func (q *requestQuota) acquireSlot(ctx context.Context, rt *route.Route, body []byte) error {
	// Grouped calls share a connection, but a body that is large or refers to content is stored alone.
	if rt.Grouped && len(body) <= notifyq.MaxPayloadBytes && !content.HasReference(body) {
		return nil
	}

	if len(body) > smallBatchBytes && !rt.Transfer {
		if err := q.storing.Wait(ctx, int64(len(body))*storingFactor); err != nil {
			return quotaProblem(err)
		}
	}

	if err := q.database.Wait(ctx, 1); err != nil {
		return quotaProblem(err)
	}
	return nil
}

func (q *requestQuota) releaseSlot() {
	q.database.Release()
	q.storing.Release()
}

// chargeResponse charges a response until it is sent. The response to a change is never rejected, because the change has been
// made.
func (q *requestQuota) chargeResponse(method string, size int) error {
	if method != http.MethodGet && method != http.MethodHead {
		q.memory.Add(int64(size))
		return nil
	}

	if err := q.memory.Take(int64(size)); err != nil {
		return quotaProblem(err)
	}
	return nil
}

// quotaProblem maps a quota error to a 429 or 503. Quota is usually released within two seconds.
func quotaProblem(err error, header ...[2]string) error {
	header = append(header, [2]string{"Retry-After", "2"})
	switch {
	case errors.Is(err, quota.ErrShare):
		return &problem{
			status: http.StatusTooManyRequests,
			code:   codeTooManyRequests,
			header: header,
			detail: "You have too many requests in progress. Try again shortly.",
		}
	case errors.Is(err, quota.ErrFull):
		return &problem{
			status: http.StatusServiceUnavailable,
			code:   codeOverloaded,
			header: header,
			detail: "The server is overloaded. Try again shortly.",
		}
	default:
		return err
	}
}
