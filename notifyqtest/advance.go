package notifyqtest

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// Advance simulates the passing of d in a test schema. The next [RunDue] sees the effect on due times, expiry, retries,
// rate and category limits, snoozes, digest windows, fallback deadlines and quiet hours. Do not call it while a worker is
// running or a transaction is open in the schema. An empty schema means notifyq.DefaultSchema.
//
// Advance subtracts d from the stored times, so the code under test keeps using time.Now for SendAt, ExpiresAt and Snooze.
// It does not change payloads, per-minute statistics or job IDs, on which retention and filters by creation time rely.
func Advance(ctx context.Context, pool *pgxpool.Pool, schema string, d time.Duration) error {
	if d < 0 {
		return &notifyq.InvalidError{Field: "d", Rule: "must not be negative"}
	}

	s := storeOf(schema)
	if err := s.Advance(ctx, pool, d); err != nil {
		return fmt.Errorf("notifyqtest: advance time: %w", err)
	}

	// Windows are slightly longer than configured, but advancing by exactly one must free its slots.
	if err := s.AwaitUsage(ctx, pool, d+ratelimit.QuotaWindowSlack); err != nil {
		return fmt.Errorf("notifyqtest: advance time: %w", err)
	}
	return nil
}

// Now returns the time by which [RunDue] applies quiet hours: the database's time plus every [Advance] of the schema.
func Now(ctx context.Context, pool *pgxpool.Pool, schema string) (time.Time, error) {
	now, advanced, err := storeOf(schema).Advanced(ctx, pool)
	if err != nil {
		return time.Time{}, fmt.Errorf("notifyqtest: read the time: %w", err)
	}
	return now.Add(advanced).UTC(), nil
}

func storeOf(schema string) *store.Store {
	return store.New(cmp.Or(schema, notifyq.DefaultSchema), store.Guards{})
}
