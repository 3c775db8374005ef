// Package contract checks the outbox's guarantees for a publisher, with real relays and PostgreSQL:
//
//  1. An event has the same ID on every attempt.
//  2. It is marked as published only after the broker has acknowledged it.
//  3. One relay holds its claim until the outcome is recorded.
//  4. An unacknowledged event is retried.
//  5. A failure is counted and backs off, and does not hold back other events.
//  6. A shutdown stops claiming, waits for acknowledgements, and releases the events that get none.
//  7. The statistics show the oldest pending event and repeated failures.
//
// It also checks that headers arrive, and that ordered events arrive in order.
package contract

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/notifyqtest"
)

const (
	// Topic is the one that the broker stores, as in notifyqtest.TestPublisher.
	Topic = "test.event"

	// UnroutedTopic is one for which the broker has no stream, queue or topic. Its events must fail, but not permanently.
	UnroutedTopic = "unrouted.event"
)

// Run runs the checks, each with a new harness from open. The package's TestMain must call dbtest.Main.
//
// The harness is that of notifyqtest.TestPublisher. Its Received must also set Topic, Key and Headers, and keep the order of each
// key. Headers may have additional entries, and names in any case. Only the behaviours Accepts and Silent are used.
func Run(t *testing.T, open func(t *testing.T) notifyqtest.PublisherHarness) {
	checks := []struct {
		name string
		run  func(*testing.T, *outbox)
	}{
		{"UnacknowledgedEventIsRetriedWithItsID", checkRetry},
		{"RelaysShareEvents", checkCompetition},
		{"ClaimIsRenewedUntilRecorded", checkRenewal},
		{"FailingEventIsCountedAndHoldsNothingBack", checkFailure},
		{"ShutdownWaitsForAcknowledgement", checkShutdown},
		{"ShutdownReleasesUnacknowledgedEvent", checkShutdownTimeout},
		{"HeadersArrive", checkHeaders},
		{"OrderedEventsArriveInOrder", checkOrder},
	}

	// In sequence, the checks reuse one migrated schema.
	for _, check := range checks {
		t.Run(check.name, func(t *testing.T) { check.run(t, newOutbox(t, open(t))) })
	}
}

// checkRetry covers guarantees 1 to 4.
func checkRetry(t *testing.T, o *outbox) {
	e := newEvent("a", 0)
	owner := o.sendWithoutAnswer(e)

	rival := o.startRelay(withShortTimeout)
	rival.awaitClaim()
	require.Zero(t, rival.Stats().Claimed, "another relay claimed an event in flight")
	require.True(t, o.is(e, `published_at is null and claim_token is not null and failure_count = 0`))
	require.NoError(t, rival.stop())

	o.spy.timeOutAttempts()
	o.await(e, `failure_count = 1`)
	require.True(t, o.is(e, `published_at is null and parked_at is null and claim_token is null`))
	require.NoError(t, owner.stop())

	o.broker.Behave(notifyqtest.Accepts)
	o.makeDue(e)
	o.startRelay(withShortTimeout)
	o.awaitStored(e)
}

// checkCompetition covers guarantee 3.
func checkCompetition(t *testing.T, o *outbox) {
	for range 3 {
		o.startRelay(withShortBackoff, func(cfg *notifyq.RelayConfig) { cfg.Concurrency = 4 })
	}

	var events []notifyq.Event
	for n := range 40 {
		events = append(events, newEvent("a", n))
	}
	o.publish(t.Context(), events...)
	o.awaitStored(events...)

	for _, e := range events {
		require.Equal(t, 1, o.spy.acknowledgements(e.ID))
	}
}

// checkRenewal covers guarantee 3.
func checkRenewal(t *testing.T, o *outbox) {
	o.exec(`create table @renewals (id uuid)`)
	o.exec(`
create function @refuse_outcomes() returns trigger language plpgsql as $$
begin
    if new.published_at is not null and not exists (select from @renewals) then
        raise exception 'no space' using errcode = 'disk_full';
    end if;
    if new.claim_token = old.claim_token and new.next_attempt_at > old.next_attempt_at then
        insert into @renewals values (new.id);
    end if;
    return new;
end $$`)
	o.exec(`create trigger refuse_outcomes before update on @outbox_events for each row execute function @refuse_outcomes()`)

	// The event can be marked as published only after a renewal.
	e := newEvent("a", 0)
	o.publish(t.Context(), e)
	r := o.startRelay(withShortTimeout, func(cfg *notifyq.RelayConfig) { cfg.Lease = cfg.Timeout + notifyq.LeaseMargin })
	o.awaitStored(e)
	_ = r.stop() // after a stall, a second attempt may be in flight

	// An unchanged schema can be reused.
	o.exec(`drop function @refuse_outcomes() cascade`)
	o.exec(`drop table @renewals`)
}

// checkFailure covers guarantees 5 and 7.
func checkFailure(t *testing.T, o *outbox) {
	o.connect()
	failing := newEvent("a", 0)
	failing.Topic = UnroutedTopic
	later := []notifyq.Event{newEvent("a", 1), newEvent("a", 2), newEvent("b", 3)}
	o.publish(t.Context(), failing)
	o.publish(t.Context(), later...)
	o.exec(`update @outbox_events set created_at = created_at - interval '1 day' where id = $1`, failing.ID)

	r := o.startRelay()
	o.awaitStored(later...)

	const backsOff = `published_at is null and parked_at is null and claim_token is null and next_attempt_at > now()`
	for failures := 1; failures <= 3; failures++ {
		if failures > 1 {
			o.makeDue(failing)
		}
		o.await(failing, fmt.Sprintf(`failure_count = %d and last_error <> '' and %s`, failures, backsOff))
	}

	require.Eventually(t, func() bool {
		stats := r.Stats()
		return stats.Outbox.Failing[3] == 1 && stats.Failed == 3 && stats.Published == int64(len(later))
	}, patience, poll)
	require.EqualValues(t, 1, r.Stats().Outbox.Pending)
	require.GreaterOrEqual(t, r.Stats().Outbox.OldestPending, 24*time.Hour)
}

// checkShutdown covers guarantees 2 and 6.
func checkShutdown(t *testing.T, o *outbox) {
	o.connect()
	release := o.spy.holdAcknowledgements()
	defer release()

	e := newEvent("a", 0)
	o.publish(t.Context(), e)
	r := o.startRelay()
	require.Eventually(t, func() bool { return o.spy.acknowledgements(e.ID) > 0 }, patience, poll)

	r.beginShutdown()
	late := newEvent("a", 1)
	o.publish(t.Context(), late)
	require.True(t, o.is(e, `published_at is null and claim_token is not null`))

	release()
	require.NoError(t, r.stop())
	require.True(t, o.is(e, `published_at is not null`))
	require.True(t, o.is(late, untouched))
	o.awaitStored(e)
}

// checkShutdownTimeout covers guarantee 6.
func checkShutdownTimeout(t *testing.T, o *outbox) {
	e := newEvent("a", 0)
	r := o.sendWithoutAnswer(e, func(cfg *notifyq.RelayConfig) { cfg.ShutdownTimeout = time.Millisecond })
	require.ErrorIs(t, r.stop(), notifyq.ErrDrainTimeout)
	require.True(t, o.is(e, untouched))

	o.broker.Behave(notifyqtest.Accepts)
	o.startRelay(withShortTimeout)
	o.awaitStored(e)
}

const untouched = `published_at is null and claim_token is null and failure_count = 0 and next_attempt_at <= now()`

func checkHeaders(t *testing.T, o *outbox) {
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

	// The second ordered event is read by another statement than the first.
	events := []notifyq.Event{newEvent("a", 0), newEvent("a", 1), newEvent("a", 2)}
	for n := range events {
		events[n].Ordered = n > 0
		events[n].Headers = map[string]string{
			"content-type":   "application/x-protobuf; proto=shop.Order",
			"Schema_Version": fmt.Sprint(n),
			"ce.source":      `a: "b",  <c>\`,
			"Empty":          "",
		}
	}
	o.publish(context.WithValue(t.Context(), traceKey{}, trace), events...)
	o.startRelay(withShortBackoff)
	stored := o.awaitStored(events...)

	for _, e := range events {
		for name, want := range eventheader.WithTrace(e.Headers, trace) {
			got, found := eventheader.Get(stored[e.ID].Headers, name)
			require.True(t, found, "the header %s did not arrive", name)
			require.Equal(t, want, got, name)
		}
	}
}

func checkOrder(t *testing.T, o *outbox) {
	const keys, transactions, each = 3, 4, 5
	for range 3 {
		o.startRelay(withShortBackoff)
	}

	var all []notifyq.Event
	want := map[string][]uuid.UUID{}
	for range transactions {
		var events []notifyq.Event
		for n := range keys * each {
			e := newEvent(fmt.Sprint("key-", n%keys), len(all)+n)
			e.Ordered = true
			if n%7 == 0 {
				o.spy.failOnce(e.ID)
			}
			events = append(events, e)
			want[e.Key] = append(want[e.Key], e.ID)
		}
		o.publish(t.Context(), events...)
		all = append(all, events...)
	}
	o.awaitStored(all...)

	got := map[string][]uuid.UUID{}
	seen := map[uuid.UUID]bool{}
	for _, e := range o.broker.Received() {
		if !seen[e.ID] {
			seen[e.ID] = true
			got[e.Key] = append(got[e.Key], e.ID)
		}
	}
	require.Equal(t, want, got)
}
