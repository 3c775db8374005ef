package store

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A demoted primary still serves reads. Every write must report that it is read-only.
func TestEveryWriteToStandbyFailsAsReadOnly(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	s := New(db.Schema, Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}})
	job := []NewJob{{
		Key: "k", Recipient: "r", RecipientKey: "r", Channel: "EMAIL", Payload: []byte("{}"), Fingerprint: []byte("f"),
		Priority: 2, MaxAttempts: 1,
	}}
	writes := map[string]func(ctx context.Context) error{
		"InsertCommitted": func(ctx context.Context) error {
			_, err := s.InsertCommitted(ctx, db.Pool, job, []int{0}, Handoff{}, 0)
			return err
		},
		"Claim": func(ctx context.Context) error {
			_, err := s.Claim(ctx, db.Pool, Claimant{"w", uuid.New(), time.Minute}, Lane{Channel: "EMAIL", Limit: 1, Ranges: []Range{{Priority: 2, Limit: 1}}})
			return err
		},
		"InTx": func(ctx context.Context) error {
			return InTx(ctx, db.Pool, func(q Querier) error { return s.SetPaused(ctx, q, "SMS", true, By{}) })
		},
		"a statement of its own": func(ctx context.Context) error {
			_, err := db.Pool.Exec(ctx, "delete from "+db.Schema+".operations")
			return err
		},
	}
	server.Demote(t)
	db.Pool.Reset()
	for name, write := range writes {
		err := write(t.Context())
		require.True(t, IsReadOnly(err), "%s: %v", name, err)
		require.True(t, IsReadOnly(fmt.Errorf("wrapped: %w", err)))
		require.False(t, IsDataError(err) || IsRowError(err) || MayRepeat(err), name)
	}
	_, err := s.Jobs(t.Context(), db.Pool, nil, uuid.New())
	require.NoError(t, err, "it can be read")
	require.False(t, IsReadOnly(err))
	server.Promote(t)
	for name, write := range writes {
		require.NoError(t, write(t.Context()), name)
	}
}
