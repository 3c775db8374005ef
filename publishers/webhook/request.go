package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/signature"
)

// Headers that the standard does not define.
const (
	headerEventID = "X-Webhook-Event-Id"
	headerTopic   = "X-Webhook-Topic"
	headerKey     = "X-Webhook-Key"
)

var errTopic = errors.New("webhook: the topic is not a valid header value")

// buildRequest builds the request for one attempt. It copies the body: the transport may still read it when the attempt
// is over.
func (p *Publisher) buildRequest(ctx context.Context, event notifyq.Event) (*http.Request, error) {
	if !isHeaderSafe(event.Topic) {
		return nil, errTopic
	}
	if rule := eventheader.Check(event.Headers); rule != "" {
		return nil, fmt.Errorf("webhook: the headers %s", rule)
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url.String(), bytes.NewReader(bytes.Clone(event.Body)))
	if err != nil {
		return nil, errors.New("webhook: cannot build the request") // the error quotes the URL
	}

	id := event.ID.String()
	req.Header = http.Header{
		eventheader.ContentType: {p.cfg.ContentType},
		"User-Agent":            {p.cfg.UserAgent},
		headerEventID:           {id},
		headerTopic:             {event.Topic},
		// Writing to the map directly keeps the standard's header case over HTTP/1.1, for receivers
		// that are case-sensitive.
		signature.HeaderID:        {id},
		signature.HeaderTimestamp: {strconv.FormatInt(event.AttemptedAt.Unix(), 10)},
		signature.HeaderSignature: {signature.Sign(p.keys, id, event.AttemptedAt, event.Body)},
	}

	for name, value := range event.Headers {
		if strings.EqualFold(name, eventheader.ContentType) {
			name = eventheader.ContentType // replaces the default
		}
		req.Header[name] = []string{value}
	}
	if isHeaderSafe(event.Key) {
		req.Header[headerKey] = []string{event.Key}
	}
	return req, nil
}
