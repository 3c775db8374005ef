package integration

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtest"
)

const failureDetails = `,"tenant":"a\"b","channel":"EMAIL","idempotencyKey":"hi:ada@example.test","group":"g","category":"news","reason":"refused"}`

func (b *bundle) failWithEvent() uuid.UUID {
	id := b.schedule(asNews, memberOf("g"), addressed(`a"b`, "ADA@example.test"),
		func(n *notifyq.Notification) { n.IdempotencyKey = "hi:ada@example.test" })
	cfg := b.config(provider(func(notifyq.Delivery) error { return notifyq.Permanent(errors.New("no")) }))
	cfg.RecordEvents = true
	w := b.start(cfg)
	b.await(id, notifyq.StatusFailed)
	require.NoError(b.t, w.drain())
	return id
}

// attemptEvent claims the only event with a lease that expires immediately, and returns its body.
func (b *bundle) attemptEvent(detailed bool) string {
	s := store.New(b.Schema, store.Guards{})
	s.DetailedEvents = detailed
	events, err := s.ClaimEvents(b.t.Context(), b.Pool, store.Claimant{Worker: "r", Token: uuid.New()}, store.Cursor{}, 10, 1)
	require.NoError(b.t, err)
	require.Len(b.t, events, 1)
	return string(events[0].Body)
}

func TestEventDetailsReachThePublisher(t *testing.T) {
	t.Parallel()
	for _, detailed := range []bool{false, true} {
		b, p := newBundle(t), &notifyqtest.Publisher{}
		b.failWithEvent()
		b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.EventDetails = detailed })
		require.Eventually(t, func() bool { return len(p.Events()) > 0 }, time.Minute, 5*time.Millisecond)
		e := p.Events()[0]
		require.Equal(t, []string{`a"b`, "EMAIL", "hi:ada@example.test", "g", "news", "refused"},
			[]string{e.Tenant, string(e.Channel), e.IdempotencyKey, e.Group, e.Category, e.Reason})
		require.Equal(t, detailed, strings.HasSuffix(string(e.Body), failureDetails))
		require.Equal(t, !detailed, strings.HasSuffix(string(e.Body), `Z"}`))
	}
}

func TestEventDetailsChangeOnlyByErasure(t *testing.T) {
	t.Parallel()
	redrive := func(b *bundle, id uuid.UUID) {
		_, err := b.client.Redrive(b.t.Context(), id, operator)
		require.NoError(b.t, err)
		b.end(notifyq.StatusCancelled, "other", id)
	}
	prune := func(b *bundle, _ uuid.UUID) {
		done, err := b.store.PruneJobs(b.t.Context(), b.Pool, uuid.Nil, -time.Second, 10)
		require.NoError(b.t, err)
		require.Equal(b.t, 1, done.Deleted)
	}
	archive := func(b *bundle, _ uuid.UUID) {
		done, err := b.store.ArchiveJobs(b.t.Context(), b.Pool, uuid.Nil, -time.Second, 10, func(pgx.Tx, []store.Archived) error { return nil })
		require.NoError(b.t, err)
		require.Equal(b.t, 1, done.Deleted)
	}
	earlierWorker := func(b *bundle, _ uuid.UUID) { b.exec(`update @outbox_events set reason = null`) }
	for name, steps := range map[string][]func(*bundle, uuid.UUID){
		"prune": {prune}, "archive": {archive}, "redrive and prune": {redrive, prune}, "earlier worker": {earlierWorker, redrive},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			id := b.failWithEvent()
			steps[0](b, id)
			first := b.attemptEvent(true)
			require.Contains(t, first, failureDetails)
			for _, step := range steps[1:] {
				step(b, id)
			}
			require.Equal(t, first, b.attemptEvent(false))
			b.erased(notifyq.EraseParams{Recipient: "Ada@example.test"})
			require.NotContains(t, b.attemptEvent(true), "ada@")
			require.Zero(t, b.count(`@outbox_events e where e::text like $1`, "%ada@%"))
		})
	}
}

func TestEventDetailsAreNotAddedToARetry(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.failWithEvent()
	first := b.attemptEvent(false)
	require.Equal(t, first, b.attemptEvent(true))
	b.exec(`update @outbox_events set detailed = null`) // as after an attempt by an earlier release
	require.Equal(t, first, b.attemptEvent(true))
}
