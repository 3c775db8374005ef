// Package credentials bounds and caches the credential requests of the vendors' libraries. Those libraries detach their
// requests from the caller's context, so one unanswered request would otherwise block every later delivery.
package credentials

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/guard"
)

const (
	fetchTimeout = 10 * time.Second
	// renewBefore is how long before their expiry credentials are refreshed in the background.
	renewBefore = 5 * time.Minute
	// renewEvery limits the rate of background refreshes.
	renewEvery = 30 * time.Second
	// expiryMargin allows for the time that a request takes to reach the vendor.
	expiryMargin = 10 * time.Second
	// recheckAfter is how long after a refresh expired credentials are used without waiting for another. It exceeds renewEvery
	// and fetchTimeout together, so that only a process that was idle waits.
	recheckAfter = time.Minute
)

// Cache holds credentials of type T. It is safe for concurrent use.
type Cache[T any] struct {
	// Fetch returns new credentials and their expiry, which is zero if they do not expire.
	Fetch func(context.Context) (T, time.Time, error)

	// KeepExpired uses expired credentials until Invalidate is called, if Fetch has no others.
	KeepExpired bool

	flight    singleflight.Group
	mu        sync.Mutex
	current   *T
	expiry    time.Time
	renewedAt time.Time // when the last refresh began
	checkedAt time.Time // when the last refresh ended
}

// Get returns usable credentials. It waits only if there are none, and concurrent callers share one request.
func (c *Cache[T]) Get(ctx context.Context) (T, error) {
	current, refreshed := c.lookup(ctx)
	if current != nil {
		return *current, nil
	}

	var zero T
	select {
	case result := <-refreshed:
		if result.Err != nil {
			return c.keptAfter(result.Err)
		}
		value, _ := result.Val.(T)
		return value, nil

	case <-ctx.Done():
		return zero, notifyq.Unavailable(fmt.Errorf("waiting for credentials: %w", ctx.Err()))
	}
}

// keptAfter returns the expired credentials after a failed refresh, or else its error.
func (c *Cache[T]) keptAfter(err error) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.KeepExpired || c.current == nil {
		var zero T
		return zero, err
	}
	return *c.current, nil
}

// lookup returns the credentials if they can be used without waiting, and starts a refresh if one is due.
func (c *Cache[T]) lookup(ctx context.Context) (current *T, refreshed <-chan singleflight.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()

	expiresWithin := func(d time.Duration) bool { return !c.expiry.IsZero() && time.Until(c.expiry) < d }

	// Expired credentials are a last resort, so a recent refresh must have found no others after they expired.
	lastResort := c.KeepExpired && c.checkedAt.After(c.expiry) && time.Since(c.checkedAt) < recheckAfter
	if !expiresWithin(expiryMargin) || lastResort {
		current = c.current
	}

	// Callers share the refresh, so it must not be cancelled with the caller that started it.
	renewalDue := expiresWithin(renewBefore) && time.Since(c.renewedAt) >= renewEvery
	if current == nil || renewalDue {
		c.renewedAt = time.Now()
		refreshed = c.flight.DoChan("", func() (any, error) { return c.refresh(context.WithoutCancel(ctx)) })
	}
	return current, refreshed
}

// refresh returns after fetchTimeout even if Fetch ignores its context.
func (c *Cache[T]) refresh(ctx context.Context) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	var expiry time.Time
	call := guard.Go(guard.Hook{Name: "the request for credentials"}, func() (value T, err error) {
		value, expiry, err = c.Fetch(ctx)
		return value, err
	})

	var zero T
	value, err := call.Wait(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()

	c.checkedAt = time.Now()
	switch {
	case guard.Crash(err) != nil:
		return zero, notifyq.NotSent(guard.Crash(err))
	case err != nil && ctx.Err() != nil:
		return zero, notifyq.Unavailable(errors.New("the request for credentials timed out"))
	case err != nil:
		return zero, err
	}

	c.current = &value
	c.expiry = expiry
	return value, nil
}

// Invalidate discards credentials that the vendor rejected.
func (c *Cache[T]) Invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = nil
}
