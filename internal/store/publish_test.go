package store

import (
	"context"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func publishOne(ctx context.Context, s *Store, q Querier, e NewEvent) (uuid.UUID, error) {
	ids, _, err := s.Publish(ctx, q, e)
	if err != nil {
		return uuid.Nil, err
	}
	return ids[0], nil
}

func TestPublishNumbersAndSignalsEachKey(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	body := []byte("x")
	given := uuid.New()

	ids, _, err := b.store.Publish(t.Context(), b.Pool,
		NewEvent{Topic: "0", Key: "a", Body: body, Ordered: true},
		NewEvent{Topic: "1", Key: "a", Body: body, Headers: map[string]string{"A": "b"}},
		NewEvent{Topic: "2", Key: "a", Body: body, Ordered: true, Tenant: "acme"},
		NewEvent{Topic: "3", Key: "a", Body: body, Ordered: true, ID: given},
	)
	require.NoError(t, err)
	require.Equal(t, given, ids[3])
	require.Equal(t, ids, got(b, pgx.RowTo[[]uuid.UUID], `select array_agg(id order by topic) from @outbox_events`))

	rows := got(b, pgx.RowTo[[]string], `
		select array_agg(concat_ws(' ', seq - (select min(seq) from @outbox_events), isfinite(next_attempt_at), headers) order by topic)
		  from @outbox_events`)
	require.Equal(t, []string{"0 f", `t {"A": "b"}`, "2 f", "3 f"}, rows)

	signalled := got(b, pgx.RowTo[[]uuid.UUID], `select array_agg(order_key) from @outbox_signals`)
	require.ElementsMatch(t, []uuid.UUID{orderKeyOf("", "a"), orderKeyOf("acme", "a")}, signalled)
}

func TestPublishWritesNoSignalWithoutOrder(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	plain := NewEvent{Topic: "t", Body: []byte("x"), Headers: map[string]string{}}
	withHeaders := NewEvent{Topic: "t", Body: []byte("x"), Headers: map[string]string{"A": "b"}}

	for _, events := range [][]NewEvent{{plain}, {withHeaders}, {plain, withHeaders}} {
		ids, transaction, err := b.store.Publish(t.Context(), b.Pool, events...)
		require.NoError(t, err)
		require.Len(t, ids, len(events))
		require.Positive(t, transaction)
	}

	require.Equal(t, 2, got(b, pgx.RowTo[int], `select count(headers) from @outbox_events`))
	require.Zero(t, got(b, pgx.RowTo[int], `select count(*) from @outbox_signals`))
}
