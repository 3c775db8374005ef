package writeback

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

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
