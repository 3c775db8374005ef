package notifyqtest

import (
	"bytes"
	"context"
	"net/http"
	"slices"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// WebhookSender is a fake notifyq.WebhookSender that records requests in order and by default answers 200. It connects to nothing.
// The zero value is ready to use, and it is safe for concurrent use.
//
// A request has its final body and headers, including the endpoint's own and those of TenantWebhooks.Headers. The names are in
// canonical form, as a Go server would see them.
type WebhookSender struct {
	// Answer optionally returns the response to each request. An error stands for a lost connection. Set it before the first
	// request.
	Answer func(notifyq.WebhookRequest) (notifyq.WebhookResponse, error)

	mu       sync.Mutex
	requests []notifyq.WebhookRequest
}

var _ notifyq.WebhookSender = (*WebhookSender)(nil)

// CheckURL implements notifyq.WebhookSender. It refuses the same URLs as the real sender, but allows private addresses.
func (s *WebhookSender) CheckURL(url string) error {
	if _, rule := httpclient.Anywhere.Target(url); rule != "" {
		return &notifyq.InvalidError{Field: "URL", Rule: rule}
	}
	return nil
}

// Send implements notifyq.WebhookSender.
func (s *WebhookSender) Send(_ context.Context, r notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
	header := make(http.Header, len(r.Header))
	for name, values := range r.Header {
		header[http.CanonicalHeaderKey(name)] = slices.Clone(values)
	}
	r.Header = header
	r.Body = bytes.Clone(r.Body)

	s.mu.Lock()
	s.requests = append(s.requests, r)
	s.mu.Unlock()

	if s.Answer == nil {
		return notifyq.WebhookResponse{Status: http.StatusOK}, nil
	}
	return s.Answer(r)
}

// Requests returns a copy of the recorded requests, including failed attempts.
func (s *WebhookSender) Requests() []notifyq.WebhookRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.requests)
}

// To returns the recorded requests for a URL.
func (s *WebhookSender) To(url string) []notifyq.WebhookRequest {
	return slices.DeleteFunc(s.Requests(), func(r notifyq.WebhookRequest) bool { return r.Endpoint.URL != url })
}
