package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func orderedBy(key string) func(*notifyq.Event) {
	return func(e *notifyq.Event) {
		e.Key = key
		e.Ordered = true
	}
}

// ids lists the events of all calls.
func (p *post) ids() (ids []uuid.UUID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.calls {
		ids = append(ids, e.ID)
	}
	return ids
}

func TestFailingEventHoldsBackOnlyItsKey(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	blocked := b.publish(5, orderedBy("a"))
	var once sync.Once
	p := newPost(func(_ context.Context, e notifyq.Event) (err error) {
		if e.ID == blocked[2] {
			once.Do(func() { err = notifyq.Permanent(errors.New("too large")) })
		}
		return err
	})
	b.relay(p)
	b.logs.await(t, "event.parked")
	b.awaitPublished(blocked[:2]...)

	b.awaitPublished(b.publish(3, orderedBy("b"))...)
	b.awaitPublished(b.publish(1, orderedBy("a"), func(e *notifyq.Event) { e.Tenant = "acme" })...)
	b.awaitPublished(b.publish(1, func(e *notifyq.Event) { e.Key = "a" })...)
	require.Empty(t, p.sent(blocked[3]))

	calls := p.count()
	require.NoError(t, b.client.RedriveEvent(t.Context(), blocked[2], notifyq.Operation{}))
	b.awaitPublished(blocked...)
	require.Equal(t, blocked[2:], p.ids()[calls:])
}

func TestOrderHoldsAcrossRelaysWithDifferentTopics(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := 0
	ids := b.publish(10, orderedBy("a"), func(e *notifyq.Event) {
		n++
		e.Topic = []string{"even", "odd"}[n%2]
	})

	p := acknowledging()
	even := b.relay(p, taking("even"), withoutPolls)
	b.relay(p, taking("odd"), withoutPolls)
	b.awaitPublished(ids...)
	require.Equal(t, ids, p.ids())
	require.NoError(t, even.stop())
	require.EqualValues(t, 5, even.relay.Stats().Published)
}

// Another writer's event lies between the two events of a transaction, and is the head when that transaction commits.
func TestLateCommitKeepsItsOwnOrder(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	write := func() uuid.UUID {
		id, err := b.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "late", Key: "a", Body: []byte("b"), Ordered: true})
		require.NoError(t, err)
		return id
	}

	first := write()
	between := b.publish(1, orderedBy("a"))[0]
	second := write()
	b.exec(`update @outbox_events set next_attempt_at = now() where id = $1`, between)
	require.NoError(t, tx.Commit(t.Context()))

	answer := make(chan struct{})
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.ID == first {
			<-answer
		}
		return nil
	})
	b.relay(p)
	b.awaitPublished(between)
	early := p.sent(second)
	close(answer)
	require.Empty(t, early)
	b.awaitPublished(first, second)
}

func TestShutdownRecordsTheAcknowledgedPartOfARun(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(5, orderedBy("a"))
	p, answers := heldBack()
	r := b.relay(p, func(c *notifyq.RelayConfig) { c.ShutdownTimeout = 50 * time.Millisecond })
	for range 2 {
		b.next(p)
		answers <- nil
	}
	b.next(p)
	require.ErrorIs(t, r.drain(), notifyq.ErrDrainTimeout)

	next := acknowledging()
	b.relay(next)
	b.awaitPublished(ids...)
	require.Equal(t, ids[2:], next.ids())
}

func TestKeyContinuesAfterItsHeadIsDeleted(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(3, orderedBy("a"))
	b.exec(`delete from @outbox_signals`)
	b.exec(`delete from @outbox_events where id = $1`, ids[0])

	p := acknowledging()
	b.relay(p)
	b.awaitPublished(ids[1:]...)
	require.Equal(t, ids[1:], p.ids())
}

func TestSlowKeyDelaysNoOtherEvent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	slow := b.publish(1, orderedBy("slow"))

	// While the gate is locked, the key's promotion does not return.
	b.exec(`
		create table @gate ();
		create function @pass_gate() returns trigger language plpgsql as $$ begin perform from @gate; return new; end $$;
		create trigger gate before update on @outbox_events for each row
		  when (new.key = 'slow' and old.next_attempt_at = 'infinity') execute function @pass_gate()`)
	defer b.exec(`drop function @pass_gate cascade; drop table @gate`)

	// Uncommitted rows slow the search for a head, as dead ones do.
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()

	_, err = tx.Exec(t.Context(), b.sql(`
		insert into @outbox_events (id, topic, key, body, order_key, seq, next_attempt_at)
		select lpad(n::text, 32, '0')::uuid, topic, key, body, order_key, n % 100, 'infinity' from @outbox_events, generate_series(1, 60000) n`))
	require.NoError(t, err)

	p := acknowledging()
	b.relay(p)
	for range 3 {
		slow = append(slow, b.publish(5, orderedBy("slow"))...)
		b.awaitPublished(slow...)
	}

	_, err = tx.Exec(t.Context(), b.sql(`lock @gate`))
	require.NoError(t, err)
	late := b.publish(5, orderedBy("slow"))
	require.Eventually(t, func() bool { return b.count(dbtest.Locks+` where relation = '@gate'::regclass and not granted`) > 0 }, patience, poll)

	unordered := b.publish(1)
	b.awaitPublished(unordered...)
	other := b.publish(3, orderedBy("other"))
	b.awaitPublished(other...)

	require.NoError(t, tx.Rollback(t.Context()))
	b.awaitPublished(late...)
	require.Equal(t, slices.Concat(slow, unordered, other, late), p.ids())
}

func TestPurgeLeavesNoGapInAKey(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ofDune := func(e *notifyq.Event) { e.Tenant = "dune" }
	waiting := b.publish(3, orderedBy("a"), ofDune)
	due := b.publish(3, orderedBy("b"), ofDune)
	b.exec(`update @outbox_events set next_attempt_at = now() where id = $1`, due[0])

	b.schedule(ownedBy("dune"))
	_, err := b.client.PurgeTenant(t.Context(), "dune", operator)
	require.NoError(t, err)
	b.exec(`delete from @outbox_events where id in ($1, $2)`, waiting[0], due[1]) // the purge's first batch

	p := acknowledging()
	b.relay(p)
	other := b.publish(1, orderedBy("a"))
	b.awaitPublished(due[0], other[0])
	require.ElementsMatch(t, []uuid.UUID{due[0], other[0]}, p.ids())
}

func TestSystemOrderHoldsWithFailuresAndExpiredLeases(t *testing.T) {
	t.Parallel()
	const keys, transactions, each = 4, 40, 3
	b := newBundle(t)

	var mu sync.Mutex
	var early []string
	acknowledged := map[string]int{}
	random := rand.New(rand.NewPCG(1, 2))
	publisher := notifyq.PublisherFunc(func(ctx context.Context, e notifyq.Event) error {
		n, _ := strconv.Atoi(string(e.Body))
		mu.Lock()
		if n > acknowledged[e.Key]+1 {
			early = append(early, fmt.Sprintf("%d of key %s after %d", n, e.Key, acknowledged[e.Key]))
		}
		draw := random.IntN(100)
		mu.Unlock()

		if draw < 10 {
			return errors.New("no answer")
		}
		if draw < 14 {
			_, _ = b.Pool.Exec(ctx, b.sql(`update @outbox_events set next_attempt_at = now() where key = $1 and claim_token is not null`), e.Key)
			b.client.Wake()
			time.Sleep(20 * time.Millisecond) // another relay may now take over
		}

		mu.Lock()
		defer mu.Unlock()
		acknowledged[e.Key] = max(acknowledged[e.Key], n)
		return nil
	})
	b.relay(publisher)
	b.relay(publisher)
	b.relay(publisher, taking("t0"))

	var writers errgroup.Group
	for key := range keys {
		writers.Go(func() error {
			for i := range transactions {
				err := pgx.BeginFunc(t.Context(), b.Pool, func(tx pgx.Tx) error {
					for n := i*each + 1; n <= (i+1)*each; n++ {
						e := notifyq.Event{Topic: fmt.Sprint("t", n/5%2), Key: fmt.Sprint(key), Body: fmt.Append(nil, n), Ordered: true}
						if _, err := b.client.PublishTx(t.Context(), tx, e); err != nil {
							return err
						}
					}
					return nil
				})
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	require.NoError(t, writers.Wait())
	require.Eventually(t, func() bool { return b.count(`@outbox_events where published_at is null`) == 0 }, patience, poll)

	mu.Lock()
	defer mu.Unlock()
	require.Empty(t, early)
	for key := range keys {
		require.Equal(t, transactions*each, acknowledged[fmt.Sprint(key)])
	}
}
