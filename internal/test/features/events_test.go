package features

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/notifyqtype"
)

// publish commits events in one transaction.
func (f *fixture) publish(events ...notifyq.Event) []uuid.UUID {
	f.t.Helper()
	ctx := f.t.Context()
	tx, err := f.pool.Begin(ctx)
	require.NoError(f.t, err)

	ids, err := f.client.PublishManyTx(ctx, tx, events)
	require.NoError(f.t, errors.Join(err, tx.Commit(ctx)))
	return ids
}

// awaitParked waits until exactly one event is parked.
func (f *fixture) awaitParked() (event notifyq.ParkedEvent) {
	f.t.Helper()
	f.eventually(func(c *assert.CollectT) {
		page, err := f.client.ListParked(f.t.Context(), notifyq.ParkedParams{})
		require.NoError(c, err)
		require.Len(c, page.Events, 1)
		event = page.Events[0]
	})
	return event
}

func bodies(events []notifyq.Event) []string {
	var all []string
	for _, e := range events {
		all = append(all, string(e.Body))
	}
	return all
}

func TestPublisherLearnsHowJobsAndRequestsEnded(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.failFor(bob, errRefused)
	cfg := f.workerConfig()
	cfg.Publisher = f.publisher
	cfg.Relay.Topics = "*"
	cfg.RequestEvents = true
	f.startWorker(cfg)

	sent := f.send(email(ann, "accepted"))
	event := f.awaitEvents(notifyq.TopicSent, 1)[0]
	require.Contains(t, string(event.Body), sent.ID.String())
	require.Contains(t, bodies(f.awaitEvents(notifyq.TopicRequestFinished, 1))[0], `"outcome":"sent"`)

	failed := f.schedule(email(bob, "refused"))
	require.Contains(t, bodies(f.awaitEvents(notifyq.TopicFailed, 1))[0], failed.String())
	require.Contains(t, bodies(f.awaitEvents(notifyq.TopicRequestFinished, 2))[1], `"outcome":"failed"`)

	history, err := f.client.JobEvents(t.Context(), sent.ID)
	require.NoError(t, err)
	require.NotEmpty(t, history)
	require.Equal(t, event.ID, history[0].ID)
}

func TestRelayPublishesTheCommittedEventsOfItsTopics(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	cfg := f.relayConfig(f.publisher)
	cfg.Topics = "order.*"
	cfg.PollOnly = false
	stop := f.startRelay(cfg)

	tx, err := f.pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = f.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "order.paid", Body: []byte("rolled back")})
	require.NoError(t, errors.Join(err, tx.Rollback(t.Context())))

	headers := map[string]string{"Coupon": "spring"}
	f.publish(
		notifyq.Event{Topic: "invoice.paid", Body: []byte("other topic")},
		notifyq.Event{Topic: "order.paid", Body: []byte("committed"), Headers: headers},
	)
	require.Equal(t, headers, f.awaitEvents("order.paid", 1)[0].Headers)

	stop()
	require.Equal(t, []string{"committed"}, bodies(f.publisher.Events()))
}

func TestRejectedEventIsParkedUntilAnOperatorRedrivesIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	var repaired atomic.Bool
	f.publisher.Answer = func(notifyq.Event) error {
		if repaired.Load() {
			return nil
		}
		return notifyq.Rejected(errors.New("no such topic"))
	}
	id := f.publish(notifyq.Event{Topic: "order.paid", Body: []byte("42")})[0]

	cfg := f.relayConfig(f.publisher)
	cfg.MaxAttempts = 2
	f.startRelay(cfg)
	require.Equal(t, notifyq.ParkedExhausted, f.awaitParked().Reason)
	require.Equal(t, 1, f.awaitProblem(notifyqtype.ProblemEventsParked).Count)
	require.Len(t, f.publisher.Events(), 2)

	repaired.Store(true)
	require.NoError(t, f.client.RedriveEvent(t.Context(), id, byOperator))
	require.Equal(t, id, f.awaitEvents("order.paid", 3)[2].ID)
}

func TestOrderedEventsWaitUntilABadOneIsDiscarded(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.publisher.Answer = func(e notifyq.Event) error {
		if string(e.Body) == "malformed" {
			return errRefused
		}
		return nil
	}
	ordered := func(key, body string) notifyq.Event {
		return notifyq.Event{Topic: "order.changed", Key: key, Body: []byte(body), Ordered: true}
	}
	f.publish(ordered("7", "malformed"), ordered("7", "paid"), ordered("7", "shipped"), ordered("8", "other key"))

	f.startRelay(f.relayConfig(f.publisher))
	bad := f.awaitParked()
	require.ElementsMatch(t, []string{"malformed", "other key"}, bodies(f.awaitEvents("order.changed", 2)))

	blocked, err := f.client.ListBlocked(t.Context(), notifyq.BlockedParams{})
	require.NoError(t, err)
	require.Len(t, blocked.Keys, 1)
	require.Equal(t, 2, blocked.Keys[0].Waiting)

	require.NoError(t, f.client.DiscardEvent(t.Context(), bad.ID, byOperator))
	require.Equal(t, []string{"paid", "shipped"}, bodies(f.awaitEvents("order.changed", 4))[2:])
}

func TestRequestForwardedTwiceIsSentOnceByTheOtherQueue(t *testing.T) {
	t.Parallel()
	shop := newFixture(t)
	north := newFixture(t)

	n := withPriority(notifyq.PriorityHigh, email(ann, "shipped"))
	request, err := forward.Event("north", n)
	require.NoError(t, err)
	shop.publish(request, request)

	receiver, err := forward.NewReceiver(north.client, forward.Config{MaxAge: time.Hour})
	require.NoError(t, err)
	relay, err := receiver.NewRelay(shop.pool, "north", shop.relayConfig(nil))
	require.NoError(t, err)
	shop.start(relay.Run)
	shop.eventually(func(c *assert.CollectT) { require.EqualValues(c, 2, relay.Stats().Published) })

	jobs := north.list(notifyq.ListParams{})
	require.Len(t, jobs, 1)
	north.startWorker(north.workerConfig())
	require.Equal(t, n.IdempotencyKey, north.await(jobs[0], notifyq.StatusSent).IdempotencyKey)
	require.Equal(t, []string{"shipped"}, north.texts())
}
