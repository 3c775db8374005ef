package tenants

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/maintenance/endpointsecret"
	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
	"github.com/notifyq/notifyq/internal/wire/signature"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
	"github.com/notifyq/notifyq/notifyqtype"
)

// maxResponseBytes is how much of a failure's body the log keeps.
const maxResponseBytes = 1 << 10

// truncationMark ends a response of which the log has only the start.
const truncationMark = "… [truncated]"

// request is one attempt for a delivery.
type request struct {
	webhookhttp.Attempt
	delivery *store.ClaimedDelivery
	secrets  []string // newest first
	header   http.Header
}

// publish makes one attempt.
func (d *Deliveries) publish(ctx context.Context, e *relay.Event) relay.Result {
	to := e.Delivery.Endpoint
	if to == nil {
		return failure(relay.Permanent, "the endpoint was deleted, or row-level security hides it")
	}

	credentials, err := endpointsecret.Open(d.cfg.Keys, to)
	if err != nil {
		d.cfg.Logger.Error("webhook.secret_unreadable", "endpoint", to.ID)
		if errors.Is(err, endpointsecret.ErrHeaders) {
			return skipped(e, store.HeadersUnreadable)
		}
		return skipped(e, store.SecretUnreadable)
	}

	req, err := newRequest(e, credentials)
	if err != nil {
		return failure(relay.Permanent, err.Error())
	}

	if d.hook != nil && !d.hook.addHeaders(ctx, req) {
		return skipped(e, store.HeadersFailed)
	}

	started := time.Now()
	response, err := d.cfg.Sender.Send(ctx, notifyqtype.WebhookRequest{
		Endpoint: to.WebhookEndpoint,
		EventID:  e.Delivery.EventID,
		Topic:    req.Topic,
		Header:   req.header,
		Body:     req.Body,
	})
	if err != nil {
		return d.resultOfError(err, time.Since(started))
	}
	return req.resultOf(response)
}

// resultOfError describes a timeout in plain words, because customers read the log.
func (d *Deliveries) resultOfError(err error, took time.Duration) relay.Result {
	result := d.cfg.Classify(err)
	if !errors.Is(err, context.DeadlineExceeded) {
		return result
	}

	missing := "response"
	if result.Class == relay.NotSent {
		missing = "connection"
	}

	limit := fmt.Sprintf("%.0f seconds", took.Seconds())
	if took < 1500*time.Millisecond {
		limit = fmt.Sprintf("%d ms", took.Milliseconds())
	}

	result.Error = fmt.Sprintf("%s: webhook: no %s within %s", result.Class, missing, limit)
	return result
}

func newRequest(e *relay.Event, credentials endpointsecret.Credentials) (*request, error) {
	attempt := webhookhttp.Attempt{
		ID:          e.Delivery.EventID.String(),
		Topic:       e.Topic,
		Key:         e.Key,
		At:          e.AttemptedAt().UTC(),
		Body:        e.Body,
		ContentType: webhookhttp.DefaultContentType,
		UserAgent:   webhookhttp.DefaultUserAgent,
	}

	header, err := attempt.Header(signature.EndpointKeys(credentials.Secrets))
	if err != nil {
		return nil, err
	}

	webhookhttp.Replace(header, credentials.Headers)
	return &request{Attempt: attempt, delivery: e.Delivery, secrets: credentials.Secrets, header: header}, nil
}

func (r *request) resultOf(response notifyqtype.WebhookResponse) relay.Result {
	status := webhookhttp.Status(response.Status)
	if status.IsAccepted() {
		return relay.Result{Class: relay.Accepted, Status: response.Status}
	}

	result := failure(classOf(status), status.Describe())
	result.Status = response.Status
	result.Overloaded = status.IsOverloaded()
	result.RetryAfter = retryafter.Of(response.Header, time.Now())

	result.Response = r.excerpt(response.Body)
	return result
}

// excerpt returns what the log keeps of a response's body.
func (r *request) excerpt(body []byte) string {
	// A response can arrive after an erasure, so it must not quote one of notifyq's events.
	text := r.private(!store.HasData(r.Topic)).Redact(body, webhookhttp.MaxBodyBytes)
	if len(text) <= maxResponseBytes && len(body) < webhookhttp.MaxBodyBytes {
		return text
	}

	kept := min(len(text), maxResponseBytes-len(truncationMark))
	return strings.ToValidUTF8(text[:kept], "") + truncationMark
}

func classOf(status webhookhttp.Status) relay.Class {
	switch {
	case status.IsGone():
		return relay.Gone
	case status.IsUnknown():
		return relay.Unknown
	default:
		return relay.Rejected
	}
}

func (r *request) private(everything bool) *webhookhttp.Private {
	target, _ := url.Parse(r.delivery.Endpoint.URL) // nil if it is malformed
	return &webhookhttp.Private{
		URL:        target,
		Secrets:    r.secrets,
		Attempt:    &r.Attempt,
		Header:     r.header,
		Everything: everything,
	}
}

func failure(class relay.Class, text string) relay.Result {
	return relay.Result{Class: class, Error: string(class) + ": " + text}
}

// skipped makes a delivery wait. The delay grows with its age, in case no worker can send it.
func skipped(e *relay.Event, reason string) relay.Result {
	age := e.ClaimedAt.Sub(e.CreatedAt)
	delay := min(max(age/4, time.Second), 10*time.Minute)
	return relay.Result{Class: relay.Skipped, Error: reason, RetryAfter: delay}
}
