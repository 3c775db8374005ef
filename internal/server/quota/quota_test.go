package quota

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// fill takes one unit at a time until Take fails.
func fill(t *Total, key string, within ...string) (taken int, err error) {
	for p := t.Part(key, within...); ; taken++ {
		if err = p.Take(1); err != nil {
			return taken, err
		}
	}
}

func TestEachKeyLeavesCapacityForTheNext(t *testing.T) {
	t.Parallel()
	total := New(100)
	for i, want := range []int{50, 25, 12, 6} {
		taken, err := fill(total, string(rune('a'+i)))
		require.Equal(t, want, taken)
		if i == 0 {
			require.ErrorIs(t, err, ErrShare)
		}
	}
	_, err := fill(total, "d")
	require.ErrorIs(t, err, ErrFull, "it has less than a fifth")
	require.ErrorIs(t, total.Part("new").Take(50), ErrFull)
}

func TestNamesWithinAKeyDivideItsShare(t *testing.T) {
	t.Parallel()
	total := New(1024)
	taken, err := fill(total, "users", "acme", "ann")
	require.Equal(t, 128, taken)
	require.ErrorIs(t, err, ErrShare)
	for user := range 100 {
		more, _ := fill(total, "users", "acme", strconv.Itoa(user))
		taken += more
	}
	require.Equal(t, 256, taken, "the tenant's share")
	require.ErrorIs(t, total.Part("users", "acme", "new").Take(1), ErrFull, "others hold the tenant's share")

	for tenant := range 500 {
		more, _ := fill(total, "users", strconv.Itoa(tenant), "ann")
		taken += more
	}
	require.Equal(t, 512, taken, "the key's share")
	taken, _ = fill(total, "other")
	require.Equal(t, 256, taken)

	total = New(8)
	p := total.Part("users", "acme", "ann")
	p.Add(2)
	p.Release()
	require.Empty(t, total.heldByPath)
}

func TestReleasedCapacityIsAvailableToOtherKeys(t *testing.T) {
	t.Parallel()
	total := New(10)
	first, second := total.Part("a"), total.Part("a")
	require.NoError(t, first.Take(3))
	require.NoError(t, second.Take(2))
	require.ErrorIs(t, second.Take(1), ErrShare)
	first.Release()
	first.Release()
	require.NoError(t, second.Take(3))
	second.Add(100)
	require.ErrorIs(t, total.Part("b").Take(1), ErrFull)
	second.Release()
	require.Zero(t, total.used)
	require.Empty(t, total.held)
}

func TestTotalOfOneServesKeysRoundRobin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		total := New(1)
		q := &queue{total: total, served: make(chan string, 10)}
		holder := total.Part("a")
		require.NoError(t, holder.Wait(t.Context(), 1))
		for _, name := range []string{"a1", "a2", "a3", "b1", "b2", "c1"} {
			q.wait(t, name)
		}
		holder.Release()
		synctest.Wait()
		require.Equal(t, []string{"a1", "b1", "c1", "a2", "b2", "a3"}, q.order())
		require.Zero(t, total.used)
	})
}

// queue runs calls that each take one unit and release it for the next. Each is named by its key and a digit.
type queue struct {
	total  *Total
	served chan string
}

func (q *queue) wait(t *testing.T, name string) {
	t.Helper()
	go func() {
		p := q.total.Part(name[:1])
		if err := p.Wait(t.Context(), 1); err != nil {
			t.Error(err)
		}
		q.served <- name
		p.Release()
	}()
	synctest.Wait()
}

func (q *queue) order() (names []string) {
	for len(q.served) > 0 {
		names = append(names, <-q.served)
	}
	return names
}

func TestKeyAtItsShareWaitsWithoutBlockingOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		total := New(6)
		var slow []*Part
		for range 3 {
			slow = append(slow, total.Part("slow"))
			require.NoError(t, slow[len(slow)-1].Wait(t.Context(), 1))
		}
		fourth := make(chan error, 1)
		p := total.Part("slow")
		go func() { fourth <- p.Wait(t.Context(), 1) }()
		synctest.Wait()
		require.Empty(t, fourth)
		require.NoError(t, total.Part("other").Wait(t.Context(), 1), "at once")
		slow[0].Release()
		synctest.Wait()
		require.Empty(t, fourth, "two keys have a third each")
		slow[1].Release()
		require.NoError(t, <-fourth)
	})
}

// A caller that times out while others with its key are queued gets ErrShare, even if that key holds no capacity.
func TestWaitReturnsErrShareWhileKeyHasOtherWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		total := New(1)
		require.NoError(t, total.Part("other").Take(1))
		failed := make(chan error, 2)
		for i := range 2 {
			go func() {
				soon, cancel := context.WithTimeout(t.Context(), time.Duration(i+1)*time.Second)
				defer cancel()
				failed <- total.Part("many").Wait(soon, 1)
			}()
		}
		require.ErrorIs(t, <-failed, ErrShare)
		require.ErrorIs(t, <-failed, ErrFull, "it was the last")
	})
}

func TestLargeCallIsNotStarved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		total := New(10)
		small := total.Part("small")
		large := total.Part("large")
		late := total.Part("late")
		require.NoError(t, small.Wait(t.Context(), 1))
		done := make(chan string, 2)
		go func() { _ = large.Wait(t.Context(), 1000); done <- "large"; large.Release() }()
		synctest.Wait()
		go func() { _ = late.Wait(t.Context(), 1); done <- "late"; late.Release() }()
		synctest.Wait()
		require.Empty(t, done)
		small.Release()
		require.Equal(t, "large", <-done, "more than there is, is all")
		require.Equal(t, "late", <-done)
	})
}

func TestCancelledWaiterDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		total := New(4)
		holder := total.Part("a")
		require.NoError(t, holder.Wait(t.Context(), 2))
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, total.Part("a").Wait(soon, 1), ErrShare)

		gone, leave := context.WithCancel(t.Context())
		left, behind := make(chan error, 1), make(chan error, 1)
		go func() { left <- total.Part("b").Wait(gone, 4) }()
		synctest.Wait()
		go func() { behind <- total.Part("c").Wait(t.Context(), 1) }()
		synctest.Wait()
		require.Empty(t, behind)
		leave()
		require.ErrorIs(t, <-left, context.Canceled)
		require.NoError(t, <-behind)
		soon, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, total.Part("b").Wait(soon, 4), ErrFull)
		require.Empty(t, total.queues)
		require.EqualValues(t, 3, total.used)
	})
}

func TestSlotsAreDividedAmongActiveKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		total := NewTurns(5, 1)
		wait := func(key string) (*Part, chan error) {
			p, done := total.Part(key), make(chan error, 1)
			go func() { done <- p.Wait(t.Context(), 1) }()
			synctest.Wait()
			return p, done
		}
		var held []*Part
		for range 4 {
			p, done := wait("a")
			require.Len(t, done, 1, "a is alone")
			held = append(held, p)
		}
		fifth, toA := wait("a")
		require.Empty(t, toA, "one is for who comes next")
		first, toB := wait("b")
		require.Len(t, toB, 1)
		second, toB := wait("b")
		held[0].Release()
		synctest.Wait()
		require.Empty(t, toB, "one is for who comes next")
		held[1].Release()
		synctest.Wait()
		require.Len(t, toB, 1)
		require.Empty(t, toA, "half of four are a's")
		first.Release()
		second.Release()
		synctest.Wait()
		require.Len(t, toA, 1, "a is alone again")
		held[2].Release()
		held[3].Release()
		fifth.Release()
		require.Zero(t, total.used)
	})
}
