package nats

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/natserror"
	"github.com/notifyq/notifyq/internal/base/routing"
)

const (
	streamNamesSubject = jetstream.DefaultAPIPrefix + "STREAM.NAMES"

	// impossibleStream has a dot, which no stream's name can have.
	impossibleStream = "notifyq.probe"

	// denialMemory spares the server's log, for questions that a login needs no permission to ask.
	denialMemory = 10 * time.Minute
)

var (
	errDenied     = errors.New("the server denied the permission")
	errStreamDown = errors.New("its stream does not answer")
)

// route is where an event goes.
type route struct {
	subject string
	stream  string // empty if any is accepted
}

func (p *Publisher) routeOf(ctx context.Context, e notifyq.Event) (route, error) {
	configured := route{subject: p.cfg.SubjectPrefix + p.cfg.Subject(e), stream: p.cfg.Stream}
	request := routing.Of(e.ID, e.AttemptedAt)
	if request == nil {
		return configured, nil
	}

	own := route{subject: request.Topic}
	if configured.subject != own.subject && p.renames(e, request) {
		request.Misroute(routing.Renamed)
		return configured, nil
	}

	if configured == own {
		p.wildcards.Watch(ctx, request)
		return own, nil
	}

	usable, err := p.ownSubjects.Choose(ctx, request)
	if err != nil {
		return route{}, p.lookupError(err)
	}
	if usable {
		return own, nil
	}
	return configured, nil
}

// renames reports whether the application's code has chosen a subject for this request.
func (p *Publisher) renames(e notifyq.Event, request *routing.Request) bool {
	if e.Topic != request.Topic {
		return true
	}

	return routing.SinglesOut(e.Topic, func(topic string) string {
		e.Topic = topic
		return p.cfg.Subject(e)
	})
}

func (p *Publisher) lookupError(err error) error {
	if l := p.link.Load(); !l.up.Load() {
		return p.unavailableError(l)
	}
	return notifyq.NotSent(fmt.Errorf("nats: cannot look up the subject of a forwarded request: %w", natserror.WithoutAddresses(err)))
}

// lookUpSubject finds out whether a request's subject has its own stream, and whether the login may publish to it.
func (p *Publisher) lookUpSubject(ctx context.Context, subject string, wasUsable bool) (routing.Cause, error) {
	l := p.link.Load()
	listed, known, err := l.listsStream(ctx, subject)
	if err != nil {
		return routing.None, err
	}
	if known && !listed {
		return routing.Missing, nil
	}

	answers, err := l.probe(ctx, subject)
	switch {
	case errors.Is(err, errDenied):
		return routing.Forbidden, nil
	case err != nil:
		return routing.None, err
	case answers:
		return p.lookUpWildcard(ctx, subject, wasUsable)
	case listed || wasUsable: // a probe cannot tell a deleted stream from one without a leader
		return routing.None, errStreamDown
	default:
		return routing.Missing, nil
	}
}

// lookUpWildcard finds out whether a subject is in a stream with a wildcard such as notifyq.>, which was not made for requests.
func (p *Publisher) lookUpWildcard(ctx context.Context, subject string, _ bool) (routing.Cause, error) {
	l := p.link.Load()
	sibling := routing.Sibling(subject)
	found, known, err := l.listsStream(ctx, sibling)
	if err != nil {
		return routing.None, err
	}

	if !known && !l.questions.deniedRecently(sibling) {
		found, err = l.probe(ctx, sibling)
	}

	// A plain subscriber makes a probe time out. A stream that had both subjects would answer.
	if err != nil && !errors.Is(err, errDenied) && !errors.Is(err, context.DeadlineExceeded) {
		return routing.None, err
	}

	if found {
		return routing.Wildcard, nil
	}
	return routing.None, nil
}

// listsStream asks JetStream's API, which also knows the streams that are down. known is false if the login has no access to it.
func (l *link) listsStream(ctx context.Context, subject string) (listed, known bool, err error) {
	if l.questions.deniedRecently(streamNamesSubject) {
		return false, false, nil
	}

	err = l.ask(ctx, streamNamesSubject, func(ctx context.Context) error {
		_, err := l.js.StreamNameBySubject(ctx, subject)
		return err
	})
	switch {
	case err == nil:
		return true, true, nil
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return false, true, nil
	case errors.Is(err, errDenied),
		errors.Is(err, natsgo.ErrNoResponders), // the streams may be behind a leaf node
		errors.Is(err, jetstream.ErrJetStreamNotEnabled),
		errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount): // or in another account
		return false, false, nil
	default:
		return false, false, err
	}
}

// probe reports whether a stream answers on subject. It publishes an empty message that every stream refuses.
func (l *link) probe(ctx context.Context, subject string) (answers bool, err error) {
	err = l.ask(ctx, subject, func(ctx context.Context) error {
		_, err := l.js.Publish(ctx, subject, nil, jetstream.WithExpectStream(impossibleStream), jetstream.WithRetryAttempts(0))
		return err
	})
	if errors.Is(err, jetstream.ErrNoStreamResponse) {
		return false, nil
	}
	if _, refused := errors.AsType[*jetstream.APIError](err); refused {
		return true, nil
	}
	return err == nil, err
}

// ask makes a request on subject. It returns errDenied if the server refuses it, which the server does without a reply.
func (l *link) ask(ctx context.Context, subject string, request func(context.Context) error) error {
	if !l.up.Load() { // the client would block while it dials
		return errNotConnected
	}

	ctx, cancel := context.WithTimeout(ctx, l.ackTimeout)
	defer cancel()

	ctx, deny := context.WithCancelCause(ctx)
	defer deny(nil)

	forget := l.questions.add(&question{subject: subject, deny: deny})
	defer forget()

	err := request(ctx)
	if errors.Is(context.Cause(ctx), errDenied) {
		return errDenied
	}
	return err
}

// questions matches the server's denials to the lookups that caused them. The zero value is ready to use.
type questions struct {
	mu       sync.Mutex
	waiting  map[*question]bool
	deniedAt map[string]time.Time // by subject
}

type question struct {
	subject string
	deny    context.CancelCauseFunc
}

func (q *questions) add(asked *question) (forget func()) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.waiting == nil {
		q.waiting = map[*question]bool{}
		q.deniedAt = map[string]time.Time{}
	}
	q.waiting[asked] = true

	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.waiting, asked)
	}
}

// deny ends the lookups that a server's error refuses, and reports whether there were any. The protocol names the subject only in
// the error's text, in quotes.
func (q *questions) deny(err error) (expected bool) {
	if !errors.Is(err, natsgo.ErrPermissionViolation) {
		return false
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	for asked := range q.waiting {
		if strings.Contains(err.Error(), strconv.Quote(asked.subject)) {
			q.deniedAt[asked.subject] = time.Now()
			asked.deny(errDenied)
			expected = true
		}
	}
	return expected
}

func (q *questions) deniedRecently(subject string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return time.Since(q.deniedAt[subject]) < denialMemory
}
