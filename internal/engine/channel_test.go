package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFifoReturnsItemsInOrder(t *testing.T) {
	t.Parallel()
	var f fifo
	a := jobOf("A", 2)
	b := jobOf("A", 2)
	c := jobOf("A", 2)
	for _, j := range []*Job{a, b, c} {
		f.push(j)
	}
	require.Equal(t, a, f.pop())
	require.True(t, f.remove(b))
	require.False(t, f.remove(a), "it is out already")
	require.Equal(t, 1, f.len())
	require.Equal(t, c, f.pop())
	require.Zero(t, f.len())
	require.Zero(t, f.head, "and the memory too")
}
