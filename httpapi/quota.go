package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/quota"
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
	request, memory, storing, database *quota.Part
}

func (s *quotas) forRequest(key string) *requestQuota {
	return &requestQuota{s.requests.Part(key), s.memory.Part(key), s.storing.Part(key), s.database.Part(key)}
}

func (q *requestQuota) end() {
	q.releaseSlot()
	q.memory.Release()
	q.request.Release()
}

// acquireSlot waits for storing memory and then for a connection, so that no request holds a connection while it waits
// for memory.
func (q *requestQuota) acquireSlot(ctx context.Context, e *endpoint, body []byte) error {
	if e.grouped && len(body) <= notifyq.MaxPayloadBytes && !content.HasReference(body) { // others are stored alone
		return nil
	}
	if len(body) > smallBatchBytes && !e.transfer {
		if err := q.storing.Wait(ctx, int64(len(body))*storingFactor); err != nil {
			return quotaProblem(err)
		}
	}
	return quotaProblem(q.database.Wait(ctx, 1))
}

func (q *requestQuota) releaseSlot() {
	q.database.Release()
	q.storing.Release()
}

// read charges memory as bytes arrive, so that a large Content-Length alone reserves nothing.
func (q *requestQuota) read(from io.Reader, announced int64) ([]byte, error) {
	var body []byte
	for {
		if len(body) == cap(body) {
			size := grown(cap(body), announced)
			if err := q.memory.Take(int64(size - cap(body))); err != nil {
				return nil, err
			}
			body = append(make([]byte, 0, size), body...)
		}
		n, err := from.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		switch {
		case errors.Is(err, io.EOF):
			return body, nil
		case err != nil:
			return nil, err
		}
	}
}

// grown doubles a buffer size, up to the Content-Length plus one byte to detect EOF.
func grown(size int, announced int64) int {
	const least = 4 << 10
	size = max(2*size, least)
	if announced > 0 && int64(size) > announced {
		return int(announced) + 1
	}
	return size
}

// keep charges a response until it is sent. The response to a change is never rejected, because the change has been
// made.
func (q *requestQuota) keep(method string, size int) error {
	if method != http.MethodGet && method != http.MethodHead {
		q.memory.Add(int64(size))
		return nil
	}
	return quotaProblem(q.memory.Take(int64(size)))
}

// quotaProblem maps a quota error to a 429 or 503. Quota is usually released within two seconds.
func quotaProblem(err error, header ...[2]string) error {
	header = append(header, [2]string{"Retry-After", "2"})
	switch {
	case errors.Is(err, quota.ErrShare):
		return &problem{
			status: http.StatusTooManyRequests, code: codeTooManyRequests, header: header,
			detail: "You have too many requests in progress. Try again shortly.",
		}
	case errors.Is(err, quota.ErrFull):
		return &problem{
			status: http.StatusServiceUnavailable, code: codeOverloaded, header: header,
			detail: "The server is overloaded. Try again shortly.",
		}
	default:
		return err
	}
}
