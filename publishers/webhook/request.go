package webhook

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
)

// signedRequest is an attempt with its headers.
type signedRequest struct {
	webhookhttp.Attempt
	Header http.Header
}

// buildRequest builds the request for one attempt. It copies the body: the transport may still read it when the attempt
// is over.
func (p *Publisher) buildRequest(event notifyq.Event) (*signedRequest, error) {
	attempt := webhookhttp.Attempt{
		ID:          event.ID.String(),
		Topic:       event.Topic,
		Key:         event.Key,
		At:          event.AttemptedAt,
		Body:        bytes.Clone(event.Body),
		ContentType: p.cfg.ContentType,
		UserAgent:   p.cfg.UserAgent,
	}

	header, err := attempt.Header(p.keys)
	if err != nil {
		return nil, err
	}
	if rule := eventheader.Check(event.Headers); rule != "" {
		return nil, fmt.Errorf("webhook: the headers %s", rule)
	}

	webhookhttp.Replace(header, event.Headers)
	return &signedRequest{Attempt: attempt, Header: header}, nil
}
