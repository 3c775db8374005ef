package notifyqtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

// canary is in every body and key, and must be in no error.
const canary = Canary

// maxFaults limits the failures reported per check, because one bug usually affects every event.
const maxFaults = 10

// limits holds the suite's timeouts.
type limits struct {
	// start is how long Start may take to return.
	start time.Duration

	// late is how long a call may take to return after its context has ended.
	late time.Duration

	// accept is how long the receiver's acknowledgement may take.
	accept time.Duration

	// silence is how long to wait for a silent receiver.
	silence time.Duration

	// unavailable limits an attempt while the receiver is unavailable.
	unavailable time.Duration

	// recover is how long a publisher may take to deliver again after an outage.
	recover time.Duration
}

func defaultLimits() limits {
	return limits{
		start:       5 * time.Second,
		late:        5 * time.Second,
		accept:      30 * time.Second,
		silence:     500 * time.Millisecond,
		unavailable: 2 * time.Second,
		recover:     30 * time.Second,
	}
}

var errStuck = errors.New("the call did not return in time")

// publisherTrial is the state of one running publisher check.
type publisherTrial struct {
	PublisherHarness
	ctx       context.Context
	publisher notifyq.Publisher
	limits    limits
	faults
}

// faults collects contract violations.
type faults struct {
	mu    sync.Mutex
	found []error
}

func (f *faults) faultf(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.found) < maxFaults {
		f.found = append(f.found, fmt.Errorf(format, args...))
	}
}

// joinedError returns the faults as one error, or nil.
func (f *faults) joinedError() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Join(f.found...)
}

// event is a test event and a copy of its original body.
type event struct {
	notifyq.Event
	wantBody []byte
}

func newEvent(topic, key string, body []byte) event {
	now := time.Now()
	return event{
		Event: notifyq.Event{
			ID:          uuid.New(),
			Topic:       topic,
			Key:         key,
			Body:        bytes.Clone(body),
			Headers:     eventHeaders(),
			CreatedAt:   now,
			Attempt:     1,
			AttemptedAt: now,
		},
		wantBody: body,
	}
}

// eventHeaders returns the headers of every test event.
func eventHeaders() map[string]string {
	return map[string]string{eventheader.ContentType: "application/octet-stream", "Schema-Version": "2"}
}

// newAwkwardEvent has content that breaks encoders, trimmers and line readers.
func newAwkwardEvent() event {
	body := []byte(canary + "\x00\xff\xfe\r\n \u2028\u2029<&> é\u0301 \U0001F600 {\"b\":1.0,  \"a\":1e2}\r\n\r\n.\r\n\x00")
	return newEvent("test.event", "key-"+canary, body)
}

// nextAttempt returns e for its next attempt.
func (e event) nextAttempt() event {
	e.Body = bytes.Clone(e.wantBody)
	e.Attempt++
	e.AttemptedAt = time.Now()
	return e
}

func (tr *publisherTrial) contextWithTimeout(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(tr.ctx, d)
}

// start calls Start and checks the rules that apply to every call.
func (tr *publisherTrial) start(ctx context.Context, e event) (notifyq.Pending, error) {
	// The time limit of Start runs from now, not from the end of its context.
	now := make(chan struct{})
	close(now)

	pending, err := callWithGrace(now, tr.limits.start, func() (notifyq.Pending, error) {
		return tr.publisher.Start(ctx, e.Event)
	})
	if err != nil {
		tr.checkError("Start", e, err)
		return nil, err
	}
	if pending == nil {
		tr.faultf("Start returned neither a Pending nor an error")
		return nil, errStuck
	}
	return pending, nil
}

// wait calls Wait and then overwrites the body, to detect a publisher that retains it.
func (tr *publisherTrial) wait(ctx context.Context, e event, pending notifyq.Pending) error {
	_, err := callWithGrace(ctx.Done(), tr.limits.late, func() (struct{}, error) {
		return struct{}{}, pending.Wait(ctx)
	})
	tr.checkError("Wait", e, err)

	if errors.Is(err, errStuck) {
		return err
	}

	if !bytes.Equal(e.Body, e.wantBody) {
		tr.faultf("the publisher changed the event's Body")
	}
	if !maps.Equal(e.Headers, eventHeaders()) {
		tr.faultf("the publisher changed the event's Headers")
	}

	for i := range e.Body {
		e.Body[i] = '!'
	}
	return err
}

func (tr *publisherTrial) send(ctx context.Context, e event) error {
	pending, err := tr.start(ctx, e)
	if err != nil {
		return err
	}
	return tr.wait(ctx, e, pending)
}

// deliver publishes e and checks that the receiver accepted it.
func (tr *publisherTrial) deliver(e event) {
	ctx, cancel := tr.contextWithTimeout(tr.limits.accept)
	defer cancel()

	if err := tr.send(ctx, e); err != nil {
		tr.faultf("attempt %d failed although the receiver accepts events: %w", e.Attempt, err)
		return
	}
	tr.expectReceived(e)
}

// retryUntilAccepted makes attempts until one is accepted, as a relay would.
func (tr *publisherTrial) retryUntilAccepted(e event) {
	recoverCtx, cancel := tr.contextWithTimeout(tr.limits.recover)
	defer cancel()

	for {
		e = e.nextAttempt()
		ctx, cancelAttempt := context.WithTimeout(recoverCtx, tr.limits.unavailable)
		err := tr.send(ctx, e)
		cancelAttempt()

		if err == nil {
			tr.expectReceived(e)
			return
		}

		select {
		case <-recoverCtx.Done():
			tr.faultf("the publisher did not recover after the receiver became available: %w", err)
			return
		case <-time.After(pollEvery):
		}
	}
}

func (tr *publisherTrial) expectReceived(e event) {
	copies := tr.receivedCopies(e)
	if len(copies) == 0 {
		tr.faultf("Wait returned nil, but the receiver has no event with that ID")
	}

	for _, got := range copies {
		if !bytes.Equal(got.Body, e.wantBody) {
			tr.faultf("the receiver got the wrong body:\n got %q\nwant %q", truncateForLog(got.Body), truncateForLog(e.wantBody))
		}
		if got.Headers != nil {
			tr.expectHeaders(got)
		}
	}
}

func (tr *publisherTrial) expectHeaders(got notifyq.Event) {
	for name, want := range eventHeaders() {
		if value, _ := eventheader.Get(got.Headers, name); value != want {
			tr.faultf("the receiver got the header %s with %q, want %q", name, value, want)
		}
	}
}

func (tr *publisherTrial) receivedCopies(e event) []notifyq.Event {
	var found []notifyq.Event
	for _, got := range tr.Received() {
		if got.ID == e.ID {
			found = append(found, got)
		}
	}
	return found
}

// checkError reports hangs, panics and errors that leak event data.
func (tr *publisherTrial) checkError(method string, e event, err error) {
	if err == nil {
		return
	}
	if isStuckOrPanic(err) {
		tr.faultf("%s: %w: topic %q, %d bytes", method, err, truncateForLog([]byte(e.Topic)), len(e.wantBody))
		return
	}

	text := fmt.Sprintf("%s %v %+v", err, err, err)
	if strings.Contains(text, canary) {
		tr.faultf("%s: the error leaks the event's body or key: %w", method, err)
	}
}

func isStuckOrPanic(err error) bool {
	var panicked *panicError
	return errors.Is(err, errStuck) || errors.As(err, &panicked)
}

type panicError struct{ value any }

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v", e.value) }

// callWithGrace returns the result of f. Once ended is closed, it waits at most the duration late, and then returns errStuck.
func callWithGrace[T any](ended <-chan struct{}, late time.Duration, f func() (T, error)) (T, error) {
	type outcome struct {
		value T
		err   error
	}

	done := make(chan outcome, 1)
	go func() {
		var o outcome
		defer func() {
			if v := recover(); v != nil {
				o.err = &panicError{v}
			}
			done <- o
		}()

		o.value, o.err = f()
	}()

	select {
	case o := <-done:
		return o.value, o.err
	case <-ended:
	}

	timer := time.NewTimer(late)
	defer timer.Stop()

	select {
	case o := <-done:
		return o.value, o.err
	case <-timer.C:
		var zero T
		return zero, errStuck
	}
}

// truncateForLog truncates a text for test output.
func truncateForLog(text []byte) []byte { return text[:min(len(text), 100)] }
