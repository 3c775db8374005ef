package credentials

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestCredentialsAreSharedAndRenewedBeforeTheyExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int64
		c := Cache[int64]{Fetch: func(context.Context) (int64, time.Time, error) {
			n := fetches.Add(1)
			time.Sleep(time.Second)
			if n == 2 {
				return 0, time.Time{}, io.EOF
			}
			return n, time.Now().Add(time.Hour), nil
		}}
		for _, step := range []struct {
			after         time.Duration
			want, fetches int64
		}{
			{0, 1, 1},
			{56 * time.Minute, 1, 2}, // the refresh fails
			{time.Second, 1, 2},
			{renewEvery, 1, 3},
			{0, 3, 3},
			{2 * time.Hour, 4, 4},
		} {
			time.Sleep(step.after)
			for range 50 {
				go func() {
					if got, err := c.Get(t.Context()); got != step.want || err != nil {
						t.Errorf("%+v: got %d, %v", step, got, err)
					}
				}()
			}
			time.Sleep(2 * time.Second)
			require.Equal(t, step.fetches, fetches.Load())
		}
	})
}

func TestFetchThatIgnoresItsContextTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int64
		c := Cache[string]{Fetch: func(context.Context) (string, time.Time, error) {
			if fetches.Add(1) == 1 {
				<-t.Context().Done()
			}
			return "token", time.Time{}, nil
		}}
		_, err := c.Get(t.Context())
		require.True(t, notifyq.IsUnavailable(err))
		token, err := c.Get(t.Context())
		require.NoError(t, err)
		require.Equal(t, "token", token)
	})
}

// source issues the credentials 1, 2 and so on, which last an hour. Each request takes five seconds.
type source struct {
	down     atomic.Bool
	requests atomic.Int64
}

func (s *source) fetch(context.Context) (int64, time.Time, error) {
	n := s.requests.Add(1)
	time.Sleep(5 * time.Second)
	if s.down.Load() {
		return 0, time.Time{}, io.EOF
	}
	return n, time.Now().Add(time.Hour), nil
}

func TestExpiredCredentialsAreKeptWhileTheirSourceIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s source
		c := Cache[int64]{Fetch: s.fetch, KeepExpired: true}
		get := func() int64 {
			got, err := c.Get(t.Context())
			require.NoError(t, err)
			return got
		}
		require.EqualValues(t, 1, get())

		s.down.Store(true)
		time.Sleep(2 * time.Hour)
		require.EqualValues(t, 1, get())

		start := time.Now()
		for range 600 {
			time.Sleep(time.Second)
			require.EqualValues(t, 1, get())
		}
		require.Equal(t, 600*time.Second, time.Since(start), "no call waits")
		require.EqualValues(t, 22, s.requests.Load(), "one refresh in 30 s")

		// A process that was idle asks the source before it risks a refusal.
		time.Sleep(time.Hour)
		s.down.Store(false)
		require.EqualValues(t, 23, get())

		s.down.Store(true)
		c.Invalidate()
		_, err := c.Get(t.Context())
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestExpiredCredentialsAreDroppedByDefault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s source
		c := Cache[int64]{Fetch: s.fetch}
		_, err := c.Get(t.Context())
		require.NoError(t, err)

		s.down.Store(true)
		time.Sleep(2 * time.Hour)
		for range 2 {
			_, err = c.Get(t.Context())
			require.ErrorIs(t, err, io.EOF)
		}
	})
}
