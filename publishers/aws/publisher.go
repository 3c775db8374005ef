package aws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

const (
	// maxIdleConnections is a relay's highest Concurrency. Each event in flight takes a connection, and a smaller pool would
	// make new TLS connections after every batch.
	maxIdleConnections = 10_000

	pingTimeout       = 20 * time.Second // exceeds the time for credentials and a connection, whose errors are more specific
	outageLogInterval = time.Minute
	maxWarnedTopics   = 1000

	// maxStall is how long a queue or topic that accepts nothing may pause the relay. One that is only at its quota accepts some
	// events every second.
	maxStall = 3 * time.Second
)

var (
	errClosed    = errors.New("aws: the publisher is closed")
	errForwarded = errors.New("aws: forwarded notifications cannot go through SQS or SNS; " +
		"remove @forward and its topics from this relay, and give them to another")
)

// Publisher sends events to SQS or SNS. It is safe for concurrent use and can be shared by several relays.
type Publisher struct {
	settings     *settings
	addresses    map[string]string // by the name of a queue or topic
	client       *client
	ownTransport *http.Transport // unused if Config.Transport is set
	log          *slog.Logger
	closed       atomic.Bool

	mu             sync.Mutex
	warnedTopics   map[string]bool
	outageLoggedAt time.Time
	throttledSince map[string]time.Time // the queues or topics whose last request was throttled

	destination
}

// destination lets the health report tell this publisher from others.
type destination = registration.Slot

var _ notifyq.Publisher = (*Publisher)(nil)

// New validates cfg. It neither connects nor looks for credentials, so call [Publisher.Ping] to test the settings. If the URL is
// invalid, New returns a *notifyq.InvalidError that states the rule but omits the URL. Call Close to release the connections.
func New(cfg Config) (*Publisher, error) {
	s, err := parseURL(cfg.URL)
	if err != nil {
		return nil, err
	}

	p := &Publisher{
		settings:       s,
		addresses:      map[string]string{},
		ownTransport:   httpclient.NewTransport(httpclient.ConnectTimeout, maxIdleConnections, nil),
		log:            guard.Logger(cmp.Or(cfg.Logger, slog.Default())),
		warnedTopics:   map[string]bool{},
		throttledSince: map[string]time.Time{},
		destination:    s.destination(),
	}
	for _, name := range s.routes {
		p.addresses[name] = s.service.address(s.region, s.account, name)
	}

	transport := cfg.Transport
	if transport == nil {
		transport = p.ownTransport
	}
	p.client = &client{
		endpoint:  s.endpoint,
		transport: transport,
		signer:    awsauth.NewSigner(s.service.name, s.region, cfg.Credentials, transport),
	}

	s.warnOfMistakes(p.log)
	return p, nil
}

// destination omits the endpoint, because several can lead to one queue.
func (s *settings) destination() destination {
	address := fmt.Sprintf("%s/%s %v %t", s.region, s.account, s.routes, s.base64) // a map prints in the order of its keys
	return registration.Broker(strings.ToUpper(s.service.name), address)
}

// Ping checks the endpoint, the credentials, and the queues or topics that the URL names. It writes nothing, so it cannot check the
// permission to publish. Without the permission sqs:GetQueueAttributes or sns:GetTopicAttributes, it may miss that a queue or topic
// does not exist. Each request has 20 s.
//
// The error states the remedy. It is notifyq.Unavailable if there is no connection or valid credentials, and notifyq.Rejected if a
// queue or topic is missing.
func (p *Publisher) Ping(ctx context.Context) error {
	if p.closed.Load() {
		return notifyq.Unavailable(errClosed)
	}

	for _, name := range slices.Sorted(maps.Keys(p.addresses)) {
		if err := p.describe(ctx, name); err != nil {
			return p.settings.service.explain(name, err)
		}
	}
	return nil
}

// describe accepts a denial, because a role that may only publish gets one.
func (p *Publisher) describe(ctx context.Context, target string) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()

	signed, err := p.client.sign(ctx, p.settings.service.describe(p.addresses[target]))
	if err != nil {
		return err
	}

	err = p.client.send(ctx, signed)
	if refusalWith(err, causeDenied) != nil {
		return nil
	}
	return err
}

// Start sends an event without waiting for the acknowledgement. It first waits for credentials, if it has none. See the package
// documentation for the outcomes.
func (p *Publisher) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	switch {
	case p.closed.Load():
		return nil, notifyq.Unavailable(errClosed)
	case ctx.Err() != nil:
		return nil, notifyq.NotSent(fmt.Errorf("aws: %w", context.Cause(ctx)))
	case isForwarded(e):
		return nil, notifyq.NotSent(errForwarded) // not parked, or no other relay would take it and retention might delete it
	}

	m, err := p.settings.newMessage(e)
	if err != nil {
		return nil, notifyq.Permanent(notifyq.NotSent(err))
	}
	if e.Ordered && m.groupID == "" {
		p.warnOfOrder(ctx, e.Topic, m.target)
	}

	signed, err := p.client.sign(ctx, p.settings.service.publish(p.addresses[m.target], m))
	if err != nil {
		return nil, p.outcome(ctx, m.target, err)
	}

	ctx, cancel := context.WithCancel(ctx)
	call := guard.Go(guard.Hook{Name: "aws: publish", Log: p.log}, func() (struct{}, error) {
		err := p.client.send(ctx, signed)
		return struct{}{}, p.outcome(ctx, m.target, err)
	})
	return pending{call: call, cancel: cancel}, nil
}

// isForwarded tells a request from an application's event with such a topic, which has no channel.
func isForwarded(e notifyq.Event) bool {
	return topics.Topic{Name: e.Topic, Own: e.Channel != ""}.IsForwarded()
}

type pending struct {
	call   *guard.Pending[struct{}]
	cancel context.CancelFunc
}

func (p pending) Wait(ctx context.Context) error {
	defer p.cancel()

	select {
	case <-p.call.Done():
		_, err := p.call.Result()
		return err
	case <-ctx.Done():
		return fmt.Errorf("aws: no answer: %w", context.Cause(ctx))
	}
}

// outcome classifies the result of an attempt.
func (p *Publisher) outcome(ctx context.Context, target string, err error) error {
	// If SNS accepts the ARN alone, the message was at fault. A wrong ARN must not park every event.
	if refused := refusalWith(err, causeParameter); refused != nil && p.describe(ctx, target) == nil {
		refused.cause = causeContent
	}

	if refused := refusalWith(err, causeThrottling); p.stallsOthers(target, refused != nil) {
		refused.cause = causeStall
	}

	err = p.settings.service.explain(target, err)
	if notifyq.IsUnavailable(err) && !errors.Is(ctx.Err(), context.Canceled) {
		p.logOutage(ctx, err)
	}
	return err
}

// stallsOthers notes a request's result. It reports whether target has only been throttled for maxStall, while others may work.
func (p *Publisher) stallsOthers(target string, throttled bool) bool {
	if len(p.addresses) == 1 {
		return false
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if !throttled {
		delete(p.throttledSince, target)
		return false
	}

	since, known := p.throttledSince[target]
	if !known {
		p.throttledSince[target] = time.Now()
		return false
	}
	return time.Since(since) >= maxStall
}

// logOutage is the only trace of the cause, because a relay stores no error for an unavailable publisher.
func (p *Publisher) logOutage(ctx context.Context, err error) {
	p.mu.Lock()
	due := time.Since(p.outageLoggedAt) >= outageLogInterval
	if due {
		p.outageLoggedAt = time.Now()
	}
	p.mu.Unlock()

	if due {
		p.log.WarnContext(ctx, "aws.unavailable", "error", err.Error())
	}
}

func (p *Publisher) warnOfOrder(ctx context.Context, topic, target string) {
	p.mu.Lock()
	first := !p.warnedTopics[topic] && len(p.warnedTopics) < maxWarnedTopics
	if first {
		p.warnedTopics[topic] = true
	}
	p.mu.Unlock()

	if first {
		const format = "The events of %q are ordered, but the standard %s %q keeps no order; use one whose name ends in .fifo"
		warning := fmt.Sprintf(format, topic, p.settings.service.noun, target)
		p.log.WarnContext(ctx, "operation.warning", "action", "publish", "warning", warning)
	}
}

// Close closes the idle connections, except those of Config.Transport. Call it after the relay has stopped: later calls to Start
// return Unavailable. Close is idempotent.
func (p *Publisher) Close() {
	p.closed.Store(true)
	p.ownTransport.CloseIdleConnections()
}
