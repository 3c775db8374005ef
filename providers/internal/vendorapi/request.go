package vendorapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
)

// PostJSON builds a request with value as its body. Encoding is deterministic: vendors compare bodies under one key.
func PostJSON(ctx context.Context, url string, value any) (*http.Request, error) {
	body, err := JSON(value)
	if err != nil {
		return nil, errors.New("cannot build the request") // the encoder's error may quote the payload
	}
	return Post(ctx, url, "application/json", bytes.NewReader(body))
}

// JSON does not escape &, < and >: each escape would use six bytes of a vendor's size limit.
func JSON(value any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}

	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

// PostForm builds a request whose body is an encoded form.
func PostForm(ctx context.Context, url, form string) (*http.Request, error) {
	return Post(ctx, url, "application/x-www-form-urlencoded", strings.NewReader(form))
}

// Post returns a POST request without copying body.
func Post(ctx context.Context, url, contentType string, body io.Reader) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, body)
	if err != nil {
		return nil, errors.New("cannot build the request") // the error quotes the URL
	}

	req.Header.Set("Content-Type", contentType)
	req.Header.Set("Accept", "application/json")
	req.Header.Set("User-Agent", "notifyq")
	return req, nil
}

// SetKey sets an idempotency key. The name is lower case because the transport retries requests with the canonical header
// when a reused connection closes before the response, and one attempt must be one request.
func SetKey(req *http.Request, key string) { req.Header["idempotency-key"] = []string{key} }
