package writeback

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestBacklogIsWrittenInOrderInFullBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var added, written, sizes []int
		var w *Writer[int]
		add := func(n int) {
			for range n {
				w.Add(len(added))
				added = append(added, len(added))
			}
		}
		w = New(Config[int]{
			Write: func(_ context.Context, batch []int) (Written, error) {
				if len(sizes) < 3 {
					add(batchSize + 1) // must not overwrite batch
				}
				written, sizes = append(written, batch...), append(sizes, len(batch))
				return Written{}, nil
			},
			Done:      func([]int, Written, bool) {},
			Responded: func(int, int) {},
		})
		add(1)
		go w.Loop(t.Context())
		require.Zero(t, w.Drain(time.Now().Add(time.Second)))
		require.Equal(t, []int{1, batchSize, batchSize, batchSize, 3}, sizes)
		require.True(t, slices.Equal(added, written))
	})
}

func TestTheFirstWriteAfterFailuresReportsThem(t *testing.T) {
	t.Parallel()
	for name, codes := range map[string][]string{
		"a full disk":                        {"53100"},
		"a timeout, which splits the batch":  {"57014"},
		"a full disk, and then a locked row": {"53100", "55P03", "55P03"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var reported []int
				w := New(Config[int]{
					Write: func(context.Context, []int) (Written, error) {
						if len(codes) == 0 {
							return Written{}, nil
						}

						err := &pgconn.PgError{Code: codes[0]}
						codes = codes[1:]
						return Written{}, err
					},
					Responded: func(_, failures int) {
						if failures > 0 {
							reported = append(reported, failures)
						}
					},
					Done:   func([]int, Written, bool) {},
					Failed: func(int, error, time.Duration) {},
					Random: func() float64 { return 0 },
				})

				w.Add(1)
				w.Add(2)
				go w.Loop(t.Context())

				require.Zero(t, w.Drain(time.Now().Add(time.Minute)))
				require.Equal(t, []int{1}, reported)
			})
		})
	}
}
