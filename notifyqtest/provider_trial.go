package notifyqtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// deferralDelay is the retry delay that Defers requests.
const deferralDelay = 7 * time.Second

// providerTrial is the state of one running provider check.
type providerTrial struct {
	ProviderHarness
	ctx    context.Context
	limits limits
	note   string // for the test's log
	faults
}

// attempt is a delivery plus a unique marker that identifies its requests.
type attempt struct {
	notifyq.Delivery
	marker string
}

// newAttempt returns a delivery whose message is a unique marker followed by text.
func (tr *providerTrial) newAttempt(text string) attempt {
	key := uuid.Must(uuid.NewV7())
	marker := "[" + Canary + " " + key.String()[24:] + "]"

	d := tr.Notification(marker + text)
	d.Key = key
	d.Attempt = 1
	d.FirstAttemptAt = time.Now()
	d.Tenant = "tenant-" + Canary
	return attempt{Delivery: d, marker: marker}
}

func (a attempt) nextAttempt() attempt {
	a.Attempt++
	return a
}

// deliver makes one attempt and checks the rules that apply to every call.
func (tr *providerTrial) deliver(ctx context.Context, a attempt) error {
	return tr.resultOf(ctx, a).Err
}

// resultOf is deliver with the receipt.
func (tr *providerTrial) resultOf(ctx context.Context, a attempt) notifyq.DeliveryResult {
	payload := bytes.Clone(a.Payload)
	receipt, err := callWithGrace(ctx.Done(), tr.limits.late, func() (notifyq.Receipt, error) {
		return tr.Provider().Deliver(ctx, a.Delivery)
	})
	tr.checkError(a, err)

	if !errors.Is(err, errStuck) && !bytes.Equal(payload, a.Payload) {
		tr.faultf("the provider changed the notification's Payload")
	}
	return notifyq.DeliveryResult{Receipt: receipt, Err: err}
}

// checkError reports hangs, panics and errors that leak notification data.
func (tr *providerTrial) checkError(a attempt, err error) {
	if err == nil {
		return
	}
	if isStuckOrPanic(err) {
		tr.faultf("Deliver: %w: a payload of %d bytes", err, len(a.Payload))
		return
	}

	text := fmt.Sprintf("%s %v %+v %s", err, err, err, notifyq.CodeOf(err))
	personal := len(a.Recipient) > 3 && strings.Contains(text, a.Recipient)
	if personal || strings.Contains(text, Canary) {
		tr.faultf("the error leaks the recipient, the payload, a secret or the URL: %w", err)
	}
}

// deliverInTime is deliver with the suite's timeout for a response.
func (tr *providerTrial) deliverInTime(a attempt) error { return tr.resultInTime(a).Err }

// resultInTime is deliverInTime with the receipt.
func (tr *providerTrial) resultInTime(a attempt) notifyq.DeliveryResult {
	ctx, cancel := context.WithTimeout(tr.ctx, tr.limits.accept)
	defer cancel()

	return tr.resultOf(ctx, a)
}

// expectAccepted delivers a and checks that the service received it once.
func (tr *providerTrial) expectAccepted(a attempt) {
	ctx, cancel := context.WithTimeout(tr.ctx, tr.limits.accept)
	defer cancel()

	before := len(tr.requestsFor(a))
	if err := tr.deliver(ctx, a); err != nil {
		tr.faultf("attempt %d failed although the service accepts notifications: %w", a.Attempt, err)
		return
	}
	tr.expectRequests(a, before+1)
}

// expectRequests expects n requests for a notification, each with its key.
func (tr *providerTrial) expectRequests(a attempt, n int) {
	got := tr.requestsFor(a)
	if len(got) != n {
		tr.faultf("the service received %d requests, want %d", len(got), n)
	}

	for _, r := range got {
		switch {
		case r.Key != a.Key.String():
			tr.faultf("the request has the key %q, want the delivery key", r.Key)
		case r.Recipient != a.Recipient:
			tr.faultf("a notification was sent to the wrong recipient")
		}
	}
}

func (tr *providerTrial) requestsFor(a attempt) []Request {
	var found []Request
	for _, r := range tr.Requests() {
		inHTML := r.Email != nil && strings.Contains(r.Email.HTML, a.marker)
		if inHTML || strings.Contains(r.Text, a.marker) {
			found = append(found, r)
		}
	}
	return found
}

// cancelOnArrival calls cancel once the service has read a request for a.
func (tr *providerTrial) cancelOnArrival(a attempt, cancel context.CancelFunc) {
	defer cancel()

	deadline := time.Now().Add(tr.limits.accept)
	for len(tr.requestsFor(a)) == 0 {
		if time.Now().After(deadline) {
			tr.faultf("no request has reached the service")
			return
		}
		time.Sleep(pollEvery)
	}
}
