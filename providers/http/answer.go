package httpprovider

import (
	"bytes"
	"encoding/json"
	"net/http"
	"regexp"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// StatusError is an answer that is not a 2xx. It is inside the error of Deliver; errors.As finds it.
type StatusError struct {
	// Status is the status code.
	Status int
	// Code is the member "code" of a JSON object in the answer, or empty.
	Code string
	// Words are what the endpoint says itself, up to 300 bytes, without what it repeats of the notification or of the secrets.
	Words string
}

func (e *StatusError) Error() string {
	text := (&vendorapi.Refusal{API: name, Status: e.Status, Code: e.Code}).Error()
	if e.Words != "" {
		text += ": " + e.Words
	}
	return text
}

func (p *Provider) refused(status int, code string, body []byte, d notifyq.Delivery) error {
	return &StatusError{Status: status, Code: code, Words: wordsOf(body, d, p.secrets...)}
}

var codeForm = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_.:-]{0,63}$`)

// read finds what is of interest in an answer. What is no JSON object has none of it. To have no id is no failure: the endpoint
// has accepted.
func read(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID, Code json.RawMessage }
	_ = json.Unmarshal(bytes.TrimSpace(body), &found)
	var number json.Number
	if json.Unmarshal(found.ID, &id) != nil && json.Unmarshal(found.ID, &number) == nil {
		id = number.String()
	}
	if json.Unmarshal(found.Code, &code) != nil || !codeForm.MatchString(code) {
		code = ""
	}
	return id, code
}
