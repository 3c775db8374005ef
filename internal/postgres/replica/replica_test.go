package replica

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

func poolOf(t *testing.T, server *dbtest.Server) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), server.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func TestBoundIsLatestReplayedTime(t *testing.T) {
	t.Parallel()
	var b stalenessBound
	begun := time.Now()
	at := func(second int) time.Time { return begun.Add(time.Duration(second) * time.Second) }
	b.recordWritten(at(1), 100)
	b.recordWritten(at(2), 200)
	b.recordWritten(at(3), 200)
	require.False(t, b.recordReplayed(99))
	require.Zero(t, b.asOf)
	require.False(t, b.recordReplayed(199))
	require.Equal(t, at(1), b.asOf)
	require.True(t, b.recordReplayed(200))
	require.Equal(t, at(3), b.asOf)

	for second := 4; second < 10_000; second++ { // a standby that hangs for hours
		b.recordWritten(at(second), int64(100*second))
		require.LessOrEqual(t, len(b.marks), maxMarks)
	}
	b.recordReplayed(500_000)
	require.False(t, b.asOf.After(at(5000)), "it can only be older")
	require.True(t, b.asOf.After(at(4500)), "and not much")
	require.True(t, b.recordReplayed(999_900))
	require.Equal(t, at(9999), b.asOf)
}

// WAL replay on a standby cancels conflicting reads.
func TestRecoveryConflictIsRetriedOnceThenFallsBackToPrimary(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t, "max_standby_streaming_delay", "0")
	primary := server.New(t).Pool
	_, err := primary.Exec(t.Context(), `create table read as select 1 as one`)
	require.NoError(t, err)
	replica := server.Standby(t)
	replica.CatchUp(t)
	standby := poolOf(t, replica)
	r := New(primary, standby, slog.New(slog.DiscardHandler), dbtest.Margins().Timeout)

	for conflicts, want := range [][]bool{{true}, {true, true}, {true, true, false}} {
		var asked []bool
		err := r.Do(t.Context(), time.Minute, func(ctx context.Context, s Server) (bool, error) {
			asked = append(asked, s.Standby)
			err := pgx.BeginFunc(ctx, s.Pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `select from read`)
				if err != nil || len(asked) > conflicts {
					return err
				}
				if _, err := primary.Exec(ctx, `truncate read`); err != nil {
					return err
				}
				_, err = tx.Exec(ctx, `select pg_sleep(60)`)
				require.True(t, store.MayRepeat(err), "%v", err)
				return err
			})
			return true, err
		})
		require.NoError(t, err)
		require.Equal(t, want, asked)
	}
}

// The standby's replication may be broken, which its query results would not show.
func TestLaggingStandbyIsSkippedWhilePrimaryIsUp(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	primary := server.New(t).Pool
	replica := server.Standby(t)
	standby := poolOf(t, replica)
	r := New(primary, standby, slog.New(slog.DiscardHandler), dbtest.Margins().Timeout)
	r.maxBehind = 0
	catchUp := replica.Lag(t)
	_, err := primary.Exec(t.Context(), `create table written ()`)
	require.NoError(t, err)
	require.ErrorIs(t, r.comparePositions(t.Context()), errBehind)
	catchUp()
	replica.CatchUp(t)
	require.NoError(t, r.comparePositions(t.Context()))
	replica.Lag(t)
	server.Stop(t)
	require.NoError(t, r.comparePositions(t.Context()), "a lagging standby is used while the primary is down")
}

// Under load, some read always succeeds during the check.
func TestNonStandbyIsSkippedUnderLoad(t *testing.T) {
	t.Parallel()
	primary := dbtest.New(t).Pool
	require.NoError(t, primary.Ping(t.Context())) // connecting must not count against writtenTimeout
	r := New(primary, primary, slog.New(slog.DiscardHandler), dbtest.Margins().Timeout)
	looked := make(chan struct{})
	go func() {
		defer close(looked)
		r.runCheck(t.Context(), make(chan struct{}))
	}()
	for done := false; !done; {
		r.recordRead(nil)
		select {
		case <-looked:
			done = true
		default:
		}
	}
	_, unavailable := r.standbyState()
	require.True(t, unavailable)
}

// A hung server must not cost each read its timeout, but one slow read does not show that the server is hung.
func TestSlowReadFallsBackToPrimaryAndKeepsTheStandby(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	primary := server.New(t).Pool
	standby := poolOf(t, server.Standby(t))
	require.NoError(t, standby.Ping(t.Context()))
	r := New(primary, standby, slog.New(slog.DiscardHandler), dbtest.Margins().Timeout)
	var asked []bool
	err := r.Do(t.Context(), 50*time.Millisecond, func(ctx context.Context, s Server) (bool, error) {
		asked = append(asked, s.Standby)
		if s.Standby {
			_, err := s.Pool.Exec(ctx, `select pg_sleep(60)`)
			return true, err
		}
		return true, nil
	})
	require.NoError(t, err)
	require.Equal(t, []bool{true, false}, asked)
	_, unavailable := r.standbyState()
	require.False(t, unavailable)
}

func TestSlowStandbyGetsMoreTimeWithoutThePrimary(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	primary := server.New(t).Pool
	standby := poolOf(t, server.Standby(t))
	server.Stop(t)
	primary.Reset()
	for _, unavailable := range []bool{false, true} {
		r := New(primary, standby, slog.New(slog.DiscardHandler), dbtest.Margins().Timeout)
		r.unavailable, r.checkedAt = unavailable, time.Now().Add(time.Hour) // no check is due
		err := r.Do(t.Context(), 20*time.Millisecond, func(ctx context.Context, s Server) (bool, error) {
			_, err := s.Pool.Exec(ctx, `select pg_sleep(0.1)`)
			return true, err
		})
		require.NoError(t, err, "unavailable: %v", unavailable)
	}
}
