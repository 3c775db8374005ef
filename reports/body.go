package reports

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
)

const (
	maxFormBytes = 64 << 10
	maxBodyBytes = 2 << 20 // SendGrid's batches reach 768 KB
	maxMailBytes = 64 << 20
	// maxMemoryBytes limits the bodies in progress, most of which must be read before they can be authenticated.
	maxMemoryBytes = 32 << 20
	readTimeout    = 15 * time.Second
)

// readBody reads a body of at most limit bytes and returns the first maxBodyBytes. Only mail can be longer, and its
// remainder is the returned message.
func readBody(w http.ResponseWriter, r *http.Request, limit int64, memory *quota.Part) ([]byte, error) {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		return nil, errCompressed
	}
	if r.ContentLength > limit {
		return nil, tooLarge(limit)
	}
	defer httpserver.Evictable(r.Context())()
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout)) // otherwise the server's timeout applies
	all := http.MaxBytesReader(w, r.Body, limit)
	body, err := io.ReadAll(io.TeeReader(io.LimitReader(all, maxBodyBytes), meter{memory}))
	if err == nil {
		_, err = io.Copy(io.Discard, all)
	}
	switch _, large := errors.AsType[*http.MaxBytesError](err); {
	case err == nil, errors.Is(err, errOverloaded):
		return body, err
	case large:
		return nil, tooLarge(limit)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, errSlowBody
	default:
		return nil, errIncomplete
	}
}

func tooLarge(limit int64) error {
	return &statusError{http.StatusRequestEntityTooLarge, "body_too_large", fmt.Sprintf("the request body must be at most %d bytes", limit)}
}

// meter charges bytes to a quota as they arrive, so that a false Content-Length reserves nothing.
type meter struct{ memory *quota.Part }

func (m meter) Write(b []byte) (int, error) {
	if m.memory.Take(int64(len(b))) != nil {
		return 0, errOverloaded
	}
	return len(b), nil
}
