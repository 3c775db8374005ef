package notifyqtest

import (
	"bytes"
	"context"
	"strings"
	"sync"

	"github.com/notifyq/notifyq"
)

// publisherCheck tests one requirement of the contract.
type publisherCheck struct {
	name string
	try  func(*publisherTrial)
}

func publisherChecks() []publisherCheck {
	return []publisherCheck{
		{"AcceptedEventArrivesUnchanged", checkAccepted},
		{"RepeatedEventKeepsItsID", checkRepeated},
		{"SilenceEndsWithTheContext", checkSilent},
		{"CancelledContextIsNoAcknowledgement", checkCancelled},
		{"RefusalIsRejected", checkRejected},
		{"AwayIsAnErrorAndEnds", checkUnavailable},
		{"LostConnectionIsAnErrorAndEnds", checkLost},
		{"EndedContextSendsNothing", checkEnded},
		{"HundredAtOnceArriveOnceEach", checkConcurrentEvents},
		{"PoisonHarmsNobody", checkPoison},
		{"EndpointIsStable", checkEndpoint},
	}
}

// run returns the contract violations as one joined error.
func (c publisherCheck) run(ctx context.Context, h PublisherHarness, l limits) error {
	tr := &publisherTrial{PublisherHarness: h, ctx: ctx, publisher: h.Publisher(), limits: l}
	c.try(tr)
	return tr.joinedError()
}

func checkAccepted(tr *publisherTrial) {
	for range 3 {
		tr.deliver(newAwkwardEvent())
	}

	all := tr.Received()
	if len(all) != 3 {
		tr.faultf("the receiver accepted %d events, want 3", len(all))
	}
}

func checkRepeated(tr *publisherTrial) {
	e := newAwkwardEvent()
	tr.Behave(Rejects)
	ctx, cancel := tr.contextWithTimeout(tr.limits.accept)
	defer cancel()

	if tr.send(ctx, e) == nil {
		tr.faultf("Wait returned nil although the receiver rejected the event")
	}

	tr.Behave(Accepts)
	for range 2 {
		e = e.nextAttempt()
		tr.deliver(e)
	}

	for _, got := range tr.Received() {
		if got.ID != e.ID {
			tr.faultf("a retry arrived with a different event ID")
		}
	}
}

func checkSilent(tr *publisherTrial) {
	tr.deliver(newAwkwardEvent()) // opens a connection
	tr.Behave(Silent)
	e := newAwkwardEvent()
	ctx, cancel := tr.contextWithTimeout(tr.limits.silence)
	defer cancel()

	pending, err := tr.start(ctx, e)
	if err != nil {
		tr.faultf("Start failed with a silent receiver: %w", err)
		return
	}

	err = tr.wait(ctx, e, pending)
	switch {
	case err == nil:
		tr.faultf("Wait returned nil without an acknowledgement")
	case notifyq.IsNotSent(err), notifyq.IsRejected(err), notifyq.IsPermanent(err):
		tr.faultf("the receiver did not respond: want an unknown outcome, got: %w", err)
	}

	tr.Behave(Accepts)
	tr.retryUntilAccepted(e)
}

func checkCancelled(tr *publisherTrial) {
	tr.deliver(newAwkwardEvent())

	cases := []struct {
		what       string
		before     Behaviour
		then       Behaviour
		cancelWait bool
	}{
		{"a context cancelled after Start", Silent, Silent, false},
		{"a context cancelled after Start", Silent, Accepts, false},
		{"a context cancelled after Start", Accepts, Accepts, false},
		{"a Wait whose context has ended", Silent, Silent, true},
		{"a Wait whose context has ended", Accepts, Accepts, true},
	}

	cancelledCtx, cancel := context.WithCancel(tr.ctx)
	cancel()

	for _, c := range cases {
		tr.Behave(c.before)
		e := newAwkwardEvent()
		startCtx, cancelStart := context.WithCancel(tr.ctx)
		pending, err := tr.start(startCtx, e)
		cancelStart()
		if err != nil {
			tr.faultf("Start: %w", err)
			return
		}

		tr.Behave(c.then)
		waitCtx, cancelWait := tr.contextWithTimeout(tr.limits.silence)
		if c.cancelWait {
			waitCtx = cancelledCtx
		}
		err = tr.wait(waitCtx, e, pending)
		cancelWait()
		if err != nil {
			continue
		}

		if c.then == Silent || len(tr.receivedCopies(e)) == 0 {
			tr.faultf("%s, behaviour %v then %v: Wait returned nil without an acknowledgement", c.what, c.before, c.then)
		}
	}

	tr.Behave(Accepts)
	tr.retryUntilAccepted(newAwkwardEvent())
}

func checkRejected(tr *publisherTrial) {
	_, isFunc := tr.publisher.(notifyq.PublisherFunc) // which need not classify its errors

	tr.Behave(Rejects)
	for range 3 {
		e := newAwkwardEvent()
		ctx, cancel := tr.contextWithTimeout(tr.limits.accept)
		err := tr.send(ctx, e)
		cancel()

		switch {
		case err == nil:
			tr.faultf("Wait returned nil although the receiver rejected the event")
		case isFunc && !notifyq.IsNotSent(err):
		case !notifyq.IsRejected(err):
			tr.faultf("the receiver rejected the event: want notifyq.Rejected, got: %w", err)
		}

		if len(tr.receivedCopies(e)) > 0 {
			tr.faultf("invalid harness: the receiver accepted an event under the behaviour Rejects")
		}
	}

	tr.Behave(Accepts)
	tr.deliver(newAwkwardEvent())
}

func checkUnavailable(tr *publisherTrial) {
	tr.deliver(newAwkwardEvent())
	tr.Behave(Away)
	e := newAwkwardEvent()
	ctx, cancel := tr.contextWithTimeout(tr.limits.unavailable)
	defer cancel()

	tr.checkUnavailableError(tr.send(ctx, e))
	tr.Behave(Accepts)
	tr.retryUntilAccepted(e)
}

func checkLost(tr *publisherTrial) {
	tr.deliver(newAwkwardEvent())
	tr.Behave(Silent)
	e := newAwkwardEvent()
	ctx, cancel := tr.contextWithTimeout(tr.limits.unavailable)
	defer cancel()

	pending, err := tr.start(ctx, e)
	if err != nil {
		tr.faultf("Start: %w", err)
		return
	}

	tr.Behave(Away)
	tr.checkUnavailableError(tr.wait(ctx, e, pending))
	tr.Behave(Accepts)
	tr.retryUntilAccepted(e)
}

func (tr *publisherTrial) checkUnavailableError(err error) {
	switch {
	case err == nil:
		tr.faultf("Wait returned nil although the receiver is unavailable")
	case notifyq.IsRejected(err), notifyq.IsPermanent(err):
		tr.faultf("the receiver is unavailable, but the error is marked as rejected or permanent: %w", err)
	}
}

func checkEnded(tr *publisherTrial) {
	tr.deliver(newAwkwardEvent())
	ctx, cancel := context.WithCancel(tr.ctx)
	cancel()

	e := newAwkwardEvent()
	err := tr.send(ctx, e)
	switch {
	case err == nil:
		tr.faultf("Start and Wait returned nil for an already cancelled context")
	case !notifyq.IsNotSent(err):
		tr.faultf("Start with an already cancelled context: want notifyq.NotSent, got: %w", err)
	}

	tr.deliver(newAwkwardEvent()) // earlier events have arrived by now
	if len(tr.receivedCopies(e)) > 0 {
		tr.faultf("Start sent an event although its context was already cancelled")
	}
}

func checkConcurrentEvents(tr *publisherTrial) {
	events := make([]event, 100)
	var wg sync.WaitGroup
	for i := range events {
		events[i] = newAwkwardEvent()
		wg.Go(func() { tr.deliver(events[i]) })
	}
	wg.Wait()

	for _, e := range events {
		if n := len(tr.receivedCopies(e)); n > 1 {
			tr.faultf("an event that was sent once was accepted %d times", n)
		}
	}

	if n := len(tr.Received()); n != len(events) {
		tr.faultf("sent %d events, but the receiver accepted %d", len(events), n)
	}
}

// poisonEvents returns events with malformed or extreme topics, keys and bodies.
func poisonEvents() []event {
	topics := []string{
		"", " ", "a b", "a..b", ".", "*", ">", "a.*", "$SYS.a",
		strings.Repeat("a", 300),
		"a\r\nX-Evil: 1", "a\x00b", "\xff", "é\u2028",
	}
	keys := []string{
		"",
		" ",
		"k\r\nX-Evil: " + canary,
		"k\x00" + canary,
		canary + "\xff",
		strings.Repeat(canary, 50),
	}

	filler := bytes.Repeat([]byte{0, 0xff, '\n', 'x'}, notifyq.MaxEventBodyBytes/4)
	large := append([]byte(canary), filler...)
	bodies := [][]byte{nil, {}, []byte("\r\n\r\n"), large[:notifyq.MaxEventBodyBytes]}

	var events []event
	for _, topic := range topics {
		events = append(events, newEvent(topic, "key-"+canary, []byte(canary)))
	}
	for _, key := range keys {
		events = append(events, newEvent("test.event", key, []byte(canary)))
	}
	for _, body := range bodies {
		events = append(events, newEvent("test.event", "key-"+canary, body))
	}
	return events
}

func checkPoison(tr *publisherTrial) {
	ctx, cancel := tr.contextWithTimeout(tr.limits.accept)
	defer cancel()

	bad := poisonEvents()
	var wg sync.WaitGroup
	for _, e := range bad {
		pending, err := tr.start(ctx, e)
		if err != nil {
			continue
		}

		wg.Go(func() {
			if tr.wait(ctx, e, pending) == nil {
				tr.expectReceived(e)
			}
		})
	}

	for range 20 {
		tr.deliver(newAwkwardEvent())
	}

	wg.Wait()
	tr.deliver(newAwkwardEvent())
}

func checkEndpoint(tr *publisherTrial) {
	publisher, ok := tr.publisher.(notifyq.EndpointPublisher)
	if !ok {
		return
	}

	for _, e := range append(poisonEvents(), newAwkwardEvent()) {
		later := e.nextAttempt()
		later.ID = newEvent("", "", nil).ID
		first := publisher.Endpoint(e.Event)
		second := publisher.Endpoint(later.Event)

		switch {
		case first != second:
			tr.faultf("Endpoint returned different values for the same topic, key and body: %+v, %+v", first, second)
		case first.Name == "" || len(first.Name) > 255 || len(first.Target) > 255:
			tr.faultf("Endpoint.Name must be 1 to 255 bytes and Target at most 255: %d, %d", len(first.Name), len(first.Target))
		case strings.Contains(first.Name+first.Target, canary):
			tr.faultf("Endpoint leaks the event's body or key")
		case first.Concurrency < 0 || first.MaxAttempts < 0 || first.DisableAfter < 0:
			tr.faultf("Endpoint has a negative limit")
		}
	}
}
