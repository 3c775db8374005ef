package heartbeat

import (
	"context"
	"io"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func TestFailedWriteIsRetriedAfterTheRowChangesBack(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	// A circuit is open only in the second round, whose write fails.
	var entry *Entry
	var writtenIn []int
	round := 0

	entry = New(Config{
		Store:     store.New(db.Schema, store.Guards{}),
		Pool:      db.Pool,
		Logger:    slog.New(slog.DiscardHandler),
		Claimed:   func() int64 { return 0 },
		SlotsFull: func() []string { return nil },
		OpenCircuits: func() []store.OpenCircuit {
			round++
			entry.Changed() // the next round follows at once

			switch round {
			case 2:
				return []store.OpenCircuit{{Channel: "EMAIL"}}
			case 5:
				cancel()
			}
			return nil
		},
		Call: func(context.Context, func(context.Context) error) error {
			writtenIn = append(writtenIn, round)
			if round == 2 {
				return io.ErrUnexpectedEOF
			}
			return nil
		},
	})

	entry.Run(ctx)
	require.Equal(t, []int{1, 2, 3}, writtenIn)
}
