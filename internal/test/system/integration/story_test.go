package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

// auditTrail returns the operator actions on a job as text.
func (b *bundle) auditTrail(c *notifyq.Client, id uuid.UUID) (words []string) {
	b.t.Helper()
	done, err := c.Operations(b.t.Context(), id)
	require.NoError(b.t, err)
	for i, d := range done {
		require.WithinDuration(b.t, time.Now(), d.At, patience)
		require.True(b.t, i == 0 || !d.At.Before(done[i-1].At))
		words = append(words, fmt.Sprintf("%s %s %s", d.What, d.Actor, d.Reason))
	}
	return words
}

func by(actor, reason string) notifyq.Operation {
	return notifyq.Operation{Actor: actor, Reason: reason}
}

func TestOperationsReportWhoDidWhatToAJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 3, func(_ int, n *notifyq.Notification) { n.Tenant = "shop" })
	id := ids[0]
	require.Empty(t, b.auditTrail(b.client, id))
	_, err := b.client.Redrive(t.Context(), id, by("ann", "fixed"))
	require.NoError(t, err)
	_, err = b.client.Reveal(t.Context(), id, by("bob", "a customer asks"))
	require.NoError(t, err)
	_, err = b.client.Cancel(t.Context(), id, by("eve", "too late"))
	require.NoError(t, err)
	require.Equal(t, []string{"redrive ann fixed", "reveal bob a customer asks", "cancel eve too late"}, b.auditTrail(b.client, id))
	require.Equal(t, []string{"redrive  ", "reveal  ", "cancel  "}, b.auditTrail(b.client.ForTenant("shop"), id))
	_, err = b.client.ForTenant("others").Operations(t.Context(), id)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.Empty(t, b.auditTrail(b.client, ids[1]), "it is another job")
}

// A bulk redrive writes one audit row for all its jobs.
func TestOperationsIncludeTheLastBulkRedrive(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 3, nil)
	_, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Operation: by("ann", "back up")})
	require.NoError(t, err)
	for _, id := range ids {
		require.Equal(t, []string{"redrive_many ann back up"}, b.auditTrail(b.client, id))
	}
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
	b.redriver()
	r := b.startRedrive(notifyq.StartRedriveParams{Operation: by("bob", "again")})
	b.awaitRedrive(r.ID, func(r notifyq.Redrive) bool { return r.State == notifyq.RedriveDone })
	require.Equal(t, []string{"redrive_many bob again"}, b.auditTrail(b.client, ids[0]))

	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
	_, err = b.client.Redrive(t.Context(), ids[0], by("eve", "alone"))
	require.NoError(t, err)
	require.Equal(t, []string{"redrive eve alone"}, b.auditTrail(b.client, ids[0]))

	b.exec(`delete from @operations where what = 'redrive_many'`)
	require.Equal(t, []string{"redrive_many  "}, b.auditTrail(b.client, ids[1]), "no name is better than a wrong one")
}

func TestJobEventsReportEachOutcome(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(func(n *notifyq.Notification) { n.Tenant = "shop" })
	list := func(c *notifyq.Client) []notifyq.JobEvent {
		t.Helper()
		events, err := c.JobEvents(t.Context(), id)
		require.NoError(t, err)
		return events
	}
	require.Empty(t, list(b.client))

	cfg := b.config(failing(notifyq.Permanent(errNo)))
	cfg.RecordEvents = true
	w := b.start(cfg)
	b.await(id, notifyq.StatusFailed)
	require.NoError(t, w.stop())
	events := list(b.client)
	require.Len(t, events, 1)
	require.Equal(t, notifyq.TopicFailed, events[0].Topic)
	require.NotZero(t, events[0].NextAttemptAt)
	b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'refused', endpoint = 'shop', last_error = 'rejected: 410', failure_count = 3`)

	_, err := b.client.Redrive(t.Context(), id, operator)
	require.NoError(t, err)
	cfg = b.config(accepting())
	cfg.RecordEvents = true
	b.start(cfg)
	b.await(id, notifyq.StatusSent)
	b.exec(`update @outbox_events set published_at = now() where parked_at is null`)
	events = list(b.client)
	require.Len(t, events, 2)
	given, taken := events[0], events[1]
	require.Equal(t, notifyq.JobEvent{
		ID: given.ID, Topic: notifyq.TopicFailed, CreatedAt: given.CreatedAt, ParkedAt: given.ParkedAt, Reason: notifyq.ParkedRefused, Failures: 3,
		Endpoint: "shop", LastError: "rejected: 410",
	}, given)
	require.Equal(t, notifyq.JobEvent{
		ID: taken.ID, Topic: notifyq.TopicSent, RedriveCount: 1, CreatedAt: taken.CreatedAt, PublishedAt: taken.PublishedAt,
	}, taken)
	require.NotZero(t, taken.PublishedAt)
	parked, err := b.client.ListParked(t.Context(), notifyq.ParkedParams{})
	require.NoError(t, err)
	require.Equal(t, parked.Events[0].ID, given.ID)

	own := list(b.client.ForTenant("shop"))
	given.Endpoint, given.LastError = "", ""
	require.Equal(t, []notifyq.JobEvent{given, taken}, own)
	_, err = b.client.ForTenant("others").JobEvents(t.Context(), id)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
}

func TestJobEventsCoverTheLatestHundredOutcomes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.endedAs(notifyq.StatusDeadLettered, notifyq.ReasonExhausted)
	b.exec(`update @notification_outcomes set redrive_count = 1000, last_redriven_at = now()`)
	b.exec(`insert into @outbox_events (id, job_id, status, redrive_count, attempt_count)
		select @event_id($1, 3::smallint, n), $1, 3, n, 1 from generate_series(0, 999) n`, id)
	events, err := b.client.JobEvents(t.Context(), id)
	require.NoError(t, err)
	require.Len(t, events, 99, "of the last end there is none")
	require.Equal(t, 901, events[0].RedriveCount)
	require.Equal(t, 999, events[98].RedriveCount)
}

func TestRevealRecordsActorAndReason(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduleSecret("k", func(n *notifyq.Notification) { n.Tenant = "shop" })
	shown, err := b.client.Reveal(t.Context(), id, by("ann", "a customer asks"))
	require.NoError(t, err)
	require.Equal(t, b.job(id), shown.Job)
	require.Equal(t, secret, shown.Job.Recipient)
	require.JSONEq(t, `{"text":"canary-payload"}`, string(shown.Payload))
	require.Equal(t, []string{"reveal shop ann a customer asks " + id.String()}, b.operations())

	b.hold(id)
	shown, err = b.client.ForTenant("shop").Reveal(t.Context(), id, by("key", "our own"))
	require.NoError(t, err)
	require.Equal(t, secret, shown.Job.Recipient)
	require.Empty(t, shown.Job.LockedBy)
	_, err = b.client.ForTenant("others").Reveal(t.Context(), id, by("key", "curious"))
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	for _, blank := range []string{"", " ", "\u00a0 "} {
		_, err = b.client.Reveal(t.Context(), id, by("ann", blank))
		requireInvalid(t, err, "Reason")
	}
	require.Len(t, b.operations(), 2)

	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, id)
	_, err = b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	shown, err = b.client.Reveal(t.Context(), id, by("ann", "what is left"))
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusFailed, shown.Job.Status)
	require.NotZero(t, shown.Job.ErasedAt)
	require.Empty(t, shown.Job.Recipient+shown.Job.LastError)
	require.Equal(t, "null", string(shown.Payload))
	require.Contains(t, b.logs.written(), "job.revealed")
	require.NotContains(t, b.logs.written(), "canary")
}

// Writing the audit row can fail at the insert or as late as the commit.
func TestRevealReturnsNothingIfAuditWriteFails(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduleSecret("k", nil)
	refused := func() {
		t.Helper()
		shown, err := b.client.Reveal(t.Context(), id, by("ann", "a customer asks"))
		require.ErrorContains(t, err, "notifyq: reveal: ")
		require.NotContains(t, err.Error(), "canary")
		require.Zero(t, shown)
		require.Empty(t, b.operations())
		require.NotContains(t, b.logs.written(), "job.revealed")
	}
	fix := b.sabotage("operations", "insert", "true", "P0001")
	refused()
	fix()
	b.exec(`create function @late() returns trigger language plpgsql as $$begin raise exception 'canary-detail'; end$$`)
	b.exec(`create constraint trigger late after insert on @operations deferrable initially deferred for each row execute function @late()`)
	refused()
	b.exec(`drop trigger late on @operations`)
	_, err := b.client.Reveal(t.Context(), id, by("ann", "a customer asks"))
	require.NoError(t, err)
}

func TestExplainNamesWhoCancelledAJobThatWasRevealedSince(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	_, err := b.client.Cancel(t.Context(), id, by("ann", "wrong text"))
	require.NoError(t, err)
	_, err = b.client.Reveal(t.Context(), id, by("bob", "a customer asks"))
	require.NoError(t, err)
	_, cause := b.causes(id, notifyqtype.CauseCancelled)
	require.Equal(t, "ann", cause.By)
	require.Equal(t, "wrong text", cause.Reason)
}
