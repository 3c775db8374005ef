package writeback

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestItemsWaitForEachOtherUpToALimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, began := New(Config[int]{MayWait: func(queued []int) bool { return len(queued) < 2 }, MaxWait: time.Minute}), time.Now()
		w.Add(1)
		time.AfterFunc(time.Second, func() { w.Add(2) })
		require.Equal(t, []int{1, 2}, w.takeBatch(nil))
		w.Add(3)
		require.Equal(t, []int{3}, w.takeBatch(nil))
		require.Equal(t, time.Second+time.Minute, time.Since(began))
	})
}
