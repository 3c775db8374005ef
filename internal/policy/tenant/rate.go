package tenant

import (
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// burst is how much unused rate a tenant can save up, in addition to one token.
	burst = 500 * time.Millisecond
	// Refused workers try again one at a time, retryGap apart. Each try claims and releases jobs, and that cost must not
	// grow with the number of workers.
	retryGap      = 200 * time.Millisecond
	maxRetryDelay = 2 * time.Second
	// highGrace is how long tokens are kept for a HIGH job after its worker is due to try again.
	highGrace = burst - retryGap
)

// bucket applies a send rate at one instant.
type bucket struct {
	*store.RateBucket
	retryAt time.Time // when this admission's refused jobs try again; zero until one is refused
}

func newBucket(b *store.RateBucket, rate float64, now time.Time) *bucket {
	// The stored waits mean nothing after the rate has changed, or the clock was set back.
	if b.Rate != rate || now.Before(b.FilledAt) {
		b.RetryAt = time.Time{}
		b.HighUntil = time.Time{}
	}

	earned := max(now.Sub(b.FilledAt).Seconds(), 0) * rate
	b.Rate = rate
	b.Tokens = min(b.Tokens+earned, 1+rate*burst.Seconds())
	b.FilledAt = now
	return &bucket{RateBucket: b}
}

// Refund returns n unused tokens that were taken at the given time. Had they never been taken, the bucket could have been
// full since then, and have lost what it earned. That much is deducted, so a late refund allows no burst. The next admission
// applies the bucket's capacity to the rest.
func Refund(b *store.RateBucket, n int, takenAt time.Time) {
	earned := max(b.FilledAt.Sub(takenAt).Seconds(), 0) * b.Rate
	b.Tokens += max(float64(n)-earned, 0)
}

// hasAmpleTokens reports whether the bucket stays nearly full without a token. Tokens that are taken early can add to a
// later burst, so they must be few.
func (b *bucket) hasAmpleTokens() bool {
	const nearlyFull = 0.95

	capacity := 1 + b.Rate*burst.Seconds()
	keptForHigh := b.FilledAt.Before(b.HighUntil)
	return b.Tokens-1 >= nearlyFull*capacity && !keptForHigh
}

// availableAt returns when the nth next token becomes available.
func (b *bucket) availableAt(n int) time.Time {
	missing := max(float64(n)-b.Tokens, 0)
	wait := time.Duration(missing / b.Rate * float64(time.Second))
	return b.FilledAt.Add(wait)
}

// take takes a token and returns the zero time, or returns when to try again. HIGH jobs must come first.
func (b *bucket) take(high bool, random float64) time.Time {
	now := b.FilledAt
	keptForHigh := now.Before(b.HighUntil)
	switch {
	case keptForHigh && !high:
		return b.HighUntil
	case b.Tokens >= 1:
		b.Tokens--
		return time.Time{}
	case !b.retryAt.IsZero():
		return b.retryAt
	case high && !keptForHigh:
		b.RetryAt = now // ahead of the workers that wait with other jobs
	}

	// This worker tries again after the others that were refused.
	othersWait := min(max(b.RetryAt.Sub(now), 0), maxRetryDelay-retryGap)
	b.RetryAt = now.Add(othersWait + retryGap)

	// At a low rate, the jitter keeps one worker, and so one channel, from taking every token.
	jitter := time.Duration(random * float64(retryGap/2))
	b.retryAt = latest(b.RetryAt, b.nextChance().Add(jitter))
	if high {
		b.HighUntil = latest(b.HighUntil, b.retryAt.Add(highGrace))
	}
	return b.retryAt
}

// nextChance returns when an empty bucket may have a token. If the last one was only just taken, its worker may refund it.
func (b *bucket) nextChance() time.Time {
	next := b.availableAt(1)
	recheck := b.FilledAt.Add(maxRetryDelay)
	if b.Tokens < b.Rate*maxRetryDelay.Seconds() && recheck.Before(next) {
		return recheck
	}
	return next
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// saturated reports whether the rate has recently refused jobs. It allows for the time that a worker needs to try again.
func (b *bucket) saturated(now time.Time) bool {
	if b.Rate <= 0 {
		return false
	}

	recently := now.Add(-maxRetryDelay)
	wasEmpty := b.Tokens < 1 && b.availableAt(1).After(recently)
	return wasEmpty || b.RetryAt.After(recently)
}
