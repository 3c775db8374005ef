package auth

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/apikey"
)

// table is a fake database.
type table struct {
	mu    sync.Mutex // a load may race with the test's changes
	known Known
	err   error
	takes time.Duration
	looks int
}

func (d *table) read(ctx context.Context) (Known, error) {
	d.mu.Lock()
	d.looks++
	elapsed := time.After(d.takes)
	d.mu.Unlock()
	select {
	case <-elapsed:
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.known, d.err
	case <-ctx.Done():
		return Known{}, ctx.Err()
	}
}

func (d *table) store(secrets ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.known = Known{Ever: true}
	for _, secret := range secrets {
		d.known.Keys = append(d.known.Keys, Stored("of-"+secret, "shop", []string{"read"}, apikey.Hash(secret), time.Time{}))
	}
}

// respondWith sets the error and latency of future reads.
func (d *table) respondWith(err error, takes time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err, d.takes = err, takes
}

// counted returns the number of loads since its last call.
func (d *table) counted() (looks int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	looks, d.looks = d.looks, 0
	return looks
}

func inBubble(t *testing.T, test func(t *testing.T, d *table, r *Ring)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &table{}
		test(t, d, NewRing(d.read))
		synctest.Wait()
	})
}

func TestStoredKeyWorksWithinASecondAndIsRevokedWithinFive(t *testing.T) {
	inBubble(t, func(t *testing.T, d *table, r *Ring) {
		_, err := r.Find(t.Context(), "ann")
		require.ErrorIs(t, err, ErrNoKeys)
		d.store("ann")
		time.Sleep(time.Second)
		key, err := r.Find(t.Context(), "ann")
		require.NoError(t, err)
		require.Equal(t, "of-ann", key.Name())
		require.True(t, key.Allows(ScopeRead))
		require.False(t, key.Allows(ScopeOperate))

		d.store()
		for range 50 { // steady traffic
			time.Sleep(100 * time.Millisecond)
			_, err = r.Find(t.Context(), "ann")
		}
		require.ErrorIs(t, err, ErrUnknownKey)
		_, err = r.Find(t.Context(), "")
		require.ErrorIs(t, err, ErrUnknownKey, "a key is now required")

		d.store("bob")
		time.Sleep(time.Second)
		_, err = r.Find(t.Context(), "bob")
		require.NoError(t, err)
		d.store()
		time.Sleep(time.Hour / 2) // idle, so the next request waits for a refresh
		_, err = r.Find(t.Context(), "bob")
		require.ErrorIs(t, err, ErrUnknownKey)
	})
}

func TestUnknownKeysQueryTheDatabaseOnceASecond(t *testing.T) {
	inBubble(t, func(t *testing.T, d *table, r *Ring) {
		d.store("ann")
		for i := range 10_000 {
			_, err := r.Find(t.Context(), fmt.Sprint("guess", i))
			require.ErrorIs(t, err, ErrUnknownKey)
			time.Sleep(time.Millisecond)
		}
		require.LessOrEqual(t, d.counted(), 11)
		for range 10_000 {
			_, err := r.Find(t.Context(), "ann")
			require.NoError(t, err)
			time.Sleep(time.Millisecond)
		}
		require.LessOrEqual(t, d.counted(), 6, "a key that is known costs fewer")
	})
}

func TestCachedKeysWorkForAnHourWithoutTheDatabase(t *testing.T) {
	inBubble(t, func(t *testing.T, d *table, r *Ring) {
		errDown := errors.New("away")
		d.respondWith(errDown, 0)
		_, err := r.Find(t.Context(), "ann")
		require.ErrorIs(t, err, errDown, "nothing is known yet")
		d.store("ann")
		d.respondWith(nil, 0)
		time.Sleep(time.Second)
		_, err = r.Find(t.Context(), "ann")
		require.NoError(t, err)

		d.respondWith(errDown, time.Minute) // hangs before it fails
		began, slowest := time.Now(), time.Duration(0)
		for time.Since(began) < maxStaleAge-time.Minute {
			asked := time.Now()
			_, err = r.Find(t.Context(), "ann")
			require.NoError(t, err)
			slowest = max(slowest, time.Since(asked))
			time.Sleep(time.Second)
		}
		require.LessOrEqual(t, slowest, refreshTimeout)
		_, err = r.Find(t.Context(), "bob")
		require.ErrorIs(t, err, context.DeadlineExceeded, "it may have been stored since")
		_, err = r.Find(t.Context(), "")
		require.ErrorIs(t, err, ErrUnknownKey)
		time.Sleep(2 * time.Minute)
		_, err = r.Find(t.Context(), "ann")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = r.Find(t.Context(), "")
		require.ErrorIs(t, err, context.DeadlineExceeded)

		d.store()
		d.respondWith(nil, 0)
		time.Sleep(2 * refreshTimeout)
		_, err = r.Find(t.Context(), "ann")
		require.ErrorIs(t, err, ErrUnknownKey)
	})
}

// The last refresh failed, and no request has arrived since.
func TestRevokedKeyDoesNotOutliveAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, d *table, r *Ring) {
		d.store("ann")
		_, err := r.Find(t.Context(), "ann")
		require.NoError(t, err)
		d.respondWith(errors.New("away"), 0)
		time.Sleep(waitAfter)
		_, err = r.Find(t.Context(), "ann")
		require.NoError(t, err)
		d.store()
		d.respondWith(nil, 0)
		time.Sleep(waitAfter)
		_, err = r.Find(t.Context(), "ann")
		require.ErrorIs(t, err, ErrUnknownKey)
	})
}

// The readiness check has its own connection, so it can succeed at any moment after a read of the keys has failed.
func TestRequestAfterAnOutageGetsNoEarlierError(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cached    bool
		hangs     time.Duration
		presented string
		want      error
	}{
		"first read":             {presented: "ann"},
		"first read hangs":       {presented: "ann", hangs: time.Minute},
		"no key":                 {want: ErrUnknownKey},
		"no key while one hangs": {want: ErrUnknownKey, hangs: time.Minute},
		"new key":                {cached: true, presented: "ann"},
		"wrong key":              {cached: true, presented: "eve", want: ErrUnknownKey},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, d *table, r *Ring) {
				if c.cached {
					d.store("bob")
					r.Reload(t.Context())
					time.Sleep(waitAfter)
				}
				d.respondWith(errors.New("away"), c.hangs)
				impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				_, err := r.Find(impatient, "ann")
				require.Error(t, err)

				d.store("ann")
				d.respondWith(nil, 0)
				_, err = r.Find(t.Context(), c.presented)
				require.ErrorIs(t, err, c.want)
			})
		})
	}
}

func TestRequestsShareTheReadsDuringAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, d *table, r *Ring) {
		errDown := errors.New("away")
		d.respondWith(errDown, 0)
		errs := make(chan error, 1000)
		for range cap(errs) {
			go func() {
				_, err := r.Find(t.Context(), "ann")
				errs <- err
			}()
			time.Sleep(time.Millisecond)
		}
		for range cap(errs) {
			require.ErrorIs(t, <-errs, errDown)
		}
		require.LessOrEqual(t, d.counted(), 11)
	})
}

func TestExpiredKeyIsRejected(t *testing.T) {
	inBubble(t, func(t *testing.T, d *table, r *Ring) {
		d.known = Known{Ever: true, Keys: []Key{Stored("ann", "", []string{"read"}, apikey.Hash("ann"), time.Now().Add(time.Second))}}
		_, err := r.Find(t.Context(), "ann")
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = r.Find(t.Context(), "ann")
		require.ErrorIs(t, err, ErrUnknownKey)
	})
}

func TestKeyNameAndSecretFormats(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"ann", "a", "0", "ann.smith-2_x", "deadbeef"} {
		require.NoError(t, apikey.CheckName(name), name)
	}
	for _, name := range []string{"", "Ann", "-ann", ".", "..", "a b", "a:b", "key:deadbeef", "a/b", "a,b", "ä", "a\n", "anonymous", string(make([]byte, 65))} {
		require.Error(t, apikey.CheckName(name), name)
	}
	require.NotEqual(t, apikey.NewSecret(), apikey.NewSecret())
	require.Regexp(t, `^notifyq_[A-Z2-7]{26}$`, apikey.NewSecret())
}
