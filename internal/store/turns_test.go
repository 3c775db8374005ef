package store

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Concurrent claims would lock each other's rows, which blocks the recording of outcomes.
func TestClaimsOfOneChannelAreSerialized(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s, pool := New(db.Schema, Guards{}), db.Pool
	before := takeTurn(t, s, pool, "EMAIL")
	done := make(chan error, 1)
	var turn Turn
	go func() {
		var err error
		_, turn, err = s.ClaimInTurn(t.Context(), pool, claimant(), turnLane("EMAIL"), turnLane("PUSH"))
		done <- err
	}()
	key := s.turnKey("EMAIL")
	require.Eventually(t, func() (waits bool) {
		err := pool.QueryRow(t.Context(), `select exists (select from pg_locks where locktype = 'advisory' and not granted
			and classid = ($1::bigint >> 32 & 4294967295)::oid and objid = ($1::bigint & 4294967295)::oid)`, key).Scan(&waits)
		require.NoError(t, err)
		return waits
	}, 10*time.Second, time.Millisecond)
	since := time.Now()
	_, _, err := s.ClaimInTurn(t.Context(), pool, claimant(), turnLane("SMS"))
	require.NoError(t, err, "another channel's claim waited, too")
	longer := time.Since(since)
	require.NoError(t, before.Rollback(t.Context()))
	require.NoError(t, <-done)
	require.Greater(t, turn.Waited, longer)
}

func TestClaimReportsChannelLockTimeout(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s, pool := New(db.Schema, Guards{}), db.Pool
	takeTurn(t, s, pool, "EMAIL")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // shorter than the lock wait
	defer cancel()
	_, _, err := s.ClaimInTurn(ctx, pool, claimant(), turnLane("EMAIL"))
	require.True(t, IsBusy(err), err)
	_, err = s.Claim(ctx, pool, claimant(), turnLane("EMAIL"))
	require.NoError(t, err)
}

// lock_timeout applies to each lock separately. A claim on six channels must not wait six times as long.
func TestLockTimeoutCoversAllChannelsTogether(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s, pool := New(db.Schema, Guards{}), db.Pool
	var lanes []Lane
	held := make(map[int64]pgx.Tx)
	for _, channel := range []string{"A", "B", "C", "D", "E", "F"} {
		lanes = append(lanes, turnLane(channel))
		held[s.turnKey(channel)] = takeTurn(t, s, pool, channel)
	}
	keys := slices.Sorted(maps.Keys(held))
	const most = 3 * time.Second // a claim waits a third of this
	ctx, cancel := context.WithTimeout(t.Context(), most)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, _, err := s.ClaimInTurn(ctx, pool, claimant(), lanes...)
		done <- err
	}()
	for { // release each lock after a wait that is shorter than the timeout
		select {
		case err := <-done:
			require.True(t, IsBusy(err), err)
			return
		case <-time.After(most / 5):
			require.NotEmpty(t, keys, "all turns came one by one")
			require.NoError(t, held[keys[0]].Rollback(t.Context()))
			keys = keys[1:]
		}
	}
}

func takeTurn(t *testing.T, s *Store, pool *pgxpool.Pool, channel string) pgx.Tx {
	t.Helper()
	tx, err := pool.Begin(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	_, err = tx.Exec(t.Context(), `select pg_advisory_xact_lock($1)`, s.turnKey(channel))
	require.NoError(t, err)
	return tx
}

func claimant() Claimant { return Claimant{Worker: "w", Token: uuid.New(), Lease: time.Minute} }

func turnLane(channel string) Lane {
	return Lane{Channel: channel, Limit: 1, Ranges: []Range{{Priority: 2, Limit: 1}}}
}
