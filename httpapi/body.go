package httpapi

import (
	"bytes"
	"errors"
	"fmt"
	"mime"
	"net"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// Limits of bodies.
const (
	maxBodyBytes  = 128 << 10
	maxBatchBytes = 8 << 20
	// maxBodyDepth is far above a payload's 64 levels, so that it is the library that speaks of payloads, and far below
	// what would be a strain.
	maxBodyDepth = 1000
)

// bodyType is what an endpoint takes.
type bodyType struct {
	model    any               // a value of the type that documents it
	words    map[string]string // on its members, beside those in tags
	example  string
	maxBytes int64
	optional bool // there may be none
}

// readBody reads a body that is strict JSON, or nothing where that is allowed. A nil type takes none.
func readBody(w http.ResponseWriter, r *http.Request, t *bodyType, v *visit) ([]byte, error) {
	if t == nil {
		return nil, refuseBody(w, r, v)
	}
	body, err := readAll(w, r, t.maxBytes, v)
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // by Windows' editors, and no part of the JSON
	switch {
	case err != nil:
		return nil, err
	case len(body) == 0 && t.optional && !typed(r):
		return nil, nil
	}
	if err := checkType(r); err != nil || len(body) == 0 && t.optional {
		return nil, err
	}
	err = strictjson.Check(body, strictjson.Limits{MaxDepth: maxBodyDepth})
	var broken *strictjson.Error
	if errors.As(err, &broken) {
		return nil, &refusal{
			status: http.StatusBadRequest, code: codeInvalidJSON,
			detail: "The body is not JSON as it has to be: see " + place(body, broken.Offset) + ".",
			errors: []httpserver.FieldError{{Field: "body", Rule: broken.Rule}},
		}
	}
	return bytes.Trim(body, " \t\r\n"), err
}

// place is where editors show a byte, counted from 1.
func place(body []byte, offset int) string {
	before := body[:offset]
	line := bytes.LastIndexByte(before, '\n') + 1
	return fmt.Sprintf("line %d, column %d", bytes.Count(before, []byte("\n"))+1, utf8.RuneCount(before[line:])+1)
}

// refuseBody is for endpoints without a body: one that is passed over in silence was meant to do something.
func refuseBody(w http.ResponseWriter, r *http.Request, v *visit) error {
	if r.ContentLength == 0 {
		return nil
	}
	if _, err := readAll(w, r, 0, v); err == nil {
		return nil // chunks, but none
	}
	refused := invalidRequest("body", "must not be given")
	refused.header = closing()
	return refused
}

// typed tells whether a request says what its body is, though it may have none.
func typed(r *http.Request) bool {
	return len(r.Header.Values("Content-Type"))+len(r.Header.Values("Content-Encoding")) > 0
}

// checkType takes application/json in UTF-8 and nothing that would have to be unpacked.
func checkType(r *http.Request) error {
	for _, encoding := range r.Header.Values("Content-Encoding") {
		if !strings.EqualFold(encoding, "identity") {
			return unsupported("The body must not be compressed: leave out Content-Encoding.", "Accept-Encoding", "identity")
		}
	}
	refused := unsupported("The body must be JSON in UTF-8 and say so: Content-Type: application/json.", "Accept", "application/json")
	given := r.Header.Values("Content-Type")
	if len(given) != 1 {
		return refused
	}
	mediaType, params, err := mime.ParseMediaType(given[0])
	if err != nil || mediaType != "application/json" {
		return refused
	}
	for name, value := range params {
		if name != "charset" || !strings.EqualFold(value, "utf-8") && !strings.EqualFold(value, "utf8") {
			return refused
		}
	}
	return nil
}

// unsupported says in a header, too, what would be taken.
func unsupported(detail, header, taken string) error {
	return &refusal{
		status: http.StatusUnsupportedMediaType, code: codeUnsupportedMediaType, detail: detail, header: [][2]string{{header, taken}},
	}
}

// readAll reads at most maxBytes, whatever length was announced. Memory is taken as bytes arrive.
func readAll(w http.ResponseWriter, r *http.Request, maxBytes int64, v *visit) ([]byte, error) {
	if r.ContentLength > maxBytes {
		return nil, tooLarge(maxBytes)
	}
	body, err := v.read(http.MaxBytesReader(w, r.Body, maxBytes), r.ContentLength)
	var larger *http.MaxBytesError
	var network net.Error
	switch {
	case err == nil:
		return body, nil
	case errors.As(err, &larger):
		return nil, tooLarge(maxBytes)
	case errors.Is(err, quota.ErrShare), errors.Is(err, quota.ErrFull):
		return nil, refuseShare(err, closing()...)
	case errors.As(err, &network) && network.Timeout():
		return nil, &refusal{
			status: http.StatusRequestTimeout, code: codeRequestTimeout, detail: "The body took too long.", header: closing(),
		}
	default: // the client left, or its chunks are none
		return nil, &refusal{
			status: http.StatusBadRequest, code: codeIncompleteBody, detail: "The body did not arrive whole.", header: closing(),
		}
	}
}

func tooLarge(maxBytes int64) error {
	return &refusal{
		status: http.StatusRequestEntityTooLarge, code: codeBodyTooLarge,
		detail: "The body must be at most " + strconv.FormatInt(maxBytes, 10) + " bytes.", header: closing(),
	}
}

// closing lets the answer go before the rest of the body has come, and ends the connection after it.
func closing() [][2]string { return [][2]string{{"Connection", "close"}} }
