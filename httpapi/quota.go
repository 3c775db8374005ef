package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/quota"
)

const (
	// A batch takes about seven times its size while it is checked and stored: what it has, and six times as much.
	storingFactor = 6
	// storingMemory is enough for one batch of the largest size.
	storingMemory = storingFactor * maxBatchBytes
	// smallBatchBytes is up to which size batches don't wait for that memory: the turns at the database bound them.
	smallBatchBytes = 1 << 20
	// spareConnections are for single notifications and reads by id, which need two most of the time, and for a key that comes next.
	spareConnections = 3
)

// quotas are what the API keys divide among themselves, so that none can take it from the others.
type quotas struct {
	requests *quota.Total // at once
	memory   *quota.Total // for bodies and answers
	storing  *quota.Total // memory too, of batches on their way into the database
	database *quota.Total // connections, for calls that have one each
}

func newQuotas(cfg *Config) quotas {
	return quotas{
		requests: quota.New(int64(cfg.MaxRequests)),
		memory:   quota.New(cfg.MaxMemoryBytes),
		storing:  quota.New(storingMemory),
		database: quota.NewTurns(int64(cfg.PoolSize), int64(min(spareConnections, cfg.PoolSize/2))),
	}
}

// visit is what one request holds of the quotas, from the end of its head to the last byte of its answer.
type visit struct {
	request, memory, storing, database *quota.Part
}

func (s *quotas) visit(key string) *visit {
	return &visit{s.requests.Part(key), s.memory.Part(key), s.storing.Part(key), s.database.Part(key)}
}

func (v *visit) end() {
	v.endTurn()
	v.memory.Release()
	v.request.Release()
}

// turn waits until a body may be stored, and the database asked. Nobody who has a connection waits for memory.
func (v *visit) turn(ctx context.Context, e *endpoint, body int) error {
	if e.grouped {
		return nil
	}
	if body > smallBatchBytes {
		if err := v.storing.Wait(ctx, int64(body)*storingFactor); err != nil {
			return refuseShare(err)
		}
	}
	return refuseShare(v.database.Wait(ctx, 1))
}

func (v *visit) endTurn() {
	v.database.Release()
	v.storing.Release()
}

// read reads to the end, and counts memory as bytes arrive and not as they are announced: who announces much and sends
// nothing takes nothing.
func (v *visit) read(from io.Reader, announced int64) ([]byte, error) {
	var body []byte
	for {
		if len(body) == cap(body) {
			size := grown(cap(body), announced)
			if err := v.memory.Take(int64(size - cap(body))); err != nil {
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

// grown is the next size of a buffer: twice as much, but no more than what was announced, and a byte to see the end.
func grown(size int, announced int64) int {
	const least = 4 << 10
	size = max(2*size, least)
	if announced > 0 && int64(size) > announced {
		return int(announced) + 1
	}
	return size
}

// keep counts an answer until it is sent. That of a change is not refused: the change was made.
func (v *visit) keep(method string, size int) error {
	if method != http.MethodGet && method != http.MethodHead {
		v.memory.Add(int64(size))
		return nil
	}
	return refuseShare(v.memory.Take(int64(size)))
}

// refuseShare says in HTTP that there is no share left. Who holds one needs a second or two.
func refuseShare(err error, header ...[2]string) error {
	header = append(header, [2]string{"Retry-After", "2"})
	switch {
	case errors.Is(err, quota.ErrShare):
		return &refusal{
			status: http.StatusTooManyRequests, code: codeTooManyRequests, header: header,
			detail: "Too much is under way for this API key at once. Try again.",
		}
	case errors.Is(err, quota.ErrFull):
		return &refusal{
			status: http.StatusServiceUnavailable, code: codeOverloaded, header: header,
			detail: "Too much is under way at once. Try again.",
		}
	default:
		return err
	}
}
