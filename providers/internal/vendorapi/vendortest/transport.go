package vendortest

import (
	"net/http"
	"net/http/httptest"
)

// Transport is an http.RoundTripper that calls a handler without using the network.
type Transport http.HandlerFunc

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	t(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}
