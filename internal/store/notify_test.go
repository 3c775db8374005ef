package store

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Every outcome announces an event and every notification wakes a process, so processes without a relay must not listen.
func TestOnlyEventListenersAreNotifiedOfEvents(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s := New(db.Schema, Guards{})
	for _, events := range []bool{false, true} {
		conn, err := pgx.Connect(t.Context(), db.URL)
		require.NoError(t, err)
		defer conn.Close(context.Background())
		require.NoError(t, s.Listen(t.Context(), conn, events))
		require.NoError(t, s.Notify(t.Context(), db.Pool, KindEvents))
		require.NoError(t, s.Notify(t.Context(), db.Pool, KindJobs))
		var heard []string
		for len(heard) == 0 || heard[len(heard)-1] != KindJobs {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			n, err := conn.WaitForNotification(ctx)
			cancel()
			require.NoError(t, err)
			if kind, ours := s.NotifiedKind(n.Payload); ours {
				heard = append(heard, kind)
			}
		}
		if events {
			require.Equal(t, []string{KindEvents, KindJobs}, heard)
		} else {
			require.Equal(t, []string{KindJobs}, heard)
		}
	}
}
