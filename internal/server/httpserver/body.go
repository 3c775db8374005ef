package httpserver

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"

	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/store"
)

// Keys in the memory budget for callers without an API key. Anybody can multiply such callers, so each kind shares one key,
// which gets at most half of the budget. No actor has these names.
const (
	EndUsers  = "\x00users"
	Anonymous = "\x00anonymous"
)

// OwnMemoryBytes is the budget of a handler that is mounted outside the API. It has one key, so it uses at most half.
const OwnMemoryBytes = 64 << 20

type memoryKey struct{}

// WithMemory makes the handlers of a request charge their bodies to budget.
func WithMemory(ctx context.Context, budget *quota.Total) context.Context {
	return context.WithValue(ctx, memoryKey{}, budget)
}

// Memory returns the budget of the API that serves the request, or else own.
func Memory(ctx context.Context, own *quota.Total) *quota.Total {
	if budget, ok := ctx.Value(memoryKey{}).(*quota.Total); ok {
		return budget
	}
	return own
}

// BodyError is the response to a body that is too large, too slow or incomplete.
type BodyError struct {
	Status int
	Code   string
	Detail string
}

func (e *BodyError) Error() string { return e.Detail }

// ReadBody reads a body of at most limit bytes. It charges memory before each allocation and only as bytes arrive, so a large
// Content-Length alone reserves nothing. Its error is a *BodyError, quota.ErrShare or quota.ErrFull. The response then
// closes the connection, so that it need not wait for the rest of the body.
func ReadBody(w http.ResponseWriter, r *http.Request, limit int64, memory *quota.Part) ([]byte, error) {
	return ReadBodyStart(w, r, limit, limit, memory)
}

// ReadSmallBody reads up to 8 KiB outside the budget, so that no other caller can make it fail. The connection's own buffers are
// as large, and the connection limit bounds both.
func ReadSmallBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	const limit = 8 << 10
	return ReadBody(w, r, limit, quota.New(4*limit).Part(""))
}

// ReadBodyStart is like ReadBody, but discards all except the first keep bytes.
func ReadBodyStart(w http.ResponseWriter, r *http.Request, keep, limit int64, memory *quota.Part) ([]byte, error) {
	if r.ContentLength > limit {
		w.Header().Set("Connection", "close")
		return nil, bodyTooLarge(limit)
	}

	body, err := readPrefix(http.MaxBytesReader(w, r.Body, limit), r.ContentLength, keep, memory)
	if err != nil {
		w.Header().Set("Connection", "close")
		return nil, readError(err, limit)
	}

	return body, nil
}

// readError maps the error of a failed read to one that ReadBody documents.
func readError(err error, limit int64) error {
	if errors.Is(err, quota.ErrShare) || errors.Is(err, quota.ErrFull) {
		return err
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return bodyTooLarge(limit)
	}
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return &BodyError{
			Status: http.StatusRequestTimeout,
			Code:   "request_timeout",
			Detail: "Timed out reading the request body.",
		}
	}

	// The client disconnected or sent malformed chunks.
	return &BodyError{
		Status: http.StatusBadRequest,
		Code:   "incomplete_body",
		Detail: "The request body is incomplete.",
	}
}

func bodyTooLarge(limit int64) error {
	return &BodyError{
		Status: http.StatusRequestEntityTooLarge,
		Code:   "body_too_large",
		Detail: "The request body must be at most " + strconv.FormatInt(limit, 10) + " bytes.",
	}
}

// readPrefix returns the first keep bytes of r, and discards the rest.
func readPrefix(r io.Reader, contentLength, keep int64, memory *quota.Part) ([]byte, error) {
	var body []byte
	for int64(len(body)) <= keep {
		if len(body) == cap(body) {
			current := int64(cap(body))
			size := nextBufferSize(current, contentLength, keep)
			if err := memory.Take(size - current); err != nil {
				return nil, err
			}
			body = append(make([]byte, 0, size), body...)
		}

		n, err := r.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		if errors.Is(err, io.EOF) {
			return body[:min(int64(len(body)), keep)], nil
		}
		if err != nil {
			return nil, err
		}
	}

	if _, err := io.Copy(io.Discard, r); err != nil {
		return nil, err
	}
	return body[:keep], nil
}

// nextBufferSize doubles a buffer up to the expected length, plus one byte to detect the end.
func nextBufferSize(current, contentLength, keep int64) int64 {
	const minSize = 4 << 10

	expected := keep

	// Use Content-Length only while it is plausible. A chunked body has none, and middleware may have decompressed the
	// body.
	if contentLength >= current {
		expected = min(contentLength, keep)
	}

	size := max(2*current, minSize)
	if size >= expected {
		return expected + 1
	}
	return size
}

// Download is a response body that is streamed. It sets its headers on the first write, so that an earlier error still gets an
// ordinary error response.
type Download struct {
	To        http.ResponseWriter
	Name      string
	MediaType string
	started   bool
}

func (d *Download) Write(b []byte) (int, error) {
	if !d.started {
		d.started = true
		d.To.Header().Set("Content-Type", d.MediaType)
		d.To.Header().Set("Content-Disposition", `attachment; filename="`+d.Name+`"`)
	}
	return d.To.Write(b)
}

// End returns err if nothing has been written. Otherwise an error aborts the response, because a partial file must not look complete.
func (d *Download) End(ctx context.Context, err error) error {
	if err != nil && d.started {
		Explain(ctx, store.Describe(err))
		panic(http.ErrAbortHandler)
	}
	return err
}
