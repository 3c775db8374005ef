package reports

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
)

const (
	maxFormBytes = 64 << 10
	maxBodyBytes = 2 << 20 // SendGrid's batches reach 768 KB
	maxMailBytes = 64 << 20
	// maxParsingBytes limits the bodies of one provider that are being parsed or stored, which takes many times their size.
	maxParsingBytes = 2 * maxBodyBytes
	readTimeout     = 15 * time.Second
)

// readBody reads a body of at most limit bytes and returns the first maxBodyBytes. Only mail can be longer, and its
// remainder is the returned message.
func readBody(w http.ResponseWriter, r *http.Request, limit int64, memory *quota.Part) ([]byte, error) {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		return nil, errCompressed
	}

	done := httpserver.Evictable(r.Context())
	defer done()

	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout)) // otherwise the server's timeout applies
	body, err := httpserver.ReadBodyStart(w, r, min(limit, maxBodyBytes), limit, memory)
	if broken, ok := errors.AsType[*httpserver.BodyError](err); ok {
		return nil, &statusError{
			status: broken.Status,
			code:   broken.Code,
			text:   strings.ToLower(strings.TrimSuffix(broken.Detail, ".")),
		}
	}
	if err != nil {
		return nil, errOverloaded
	}
	return body, nil
}
