package integration

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"hash/fnv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

// recipientLock returns the advisory lock for admitting a recipient of the empty tenant.
func recipientLock(recipient string) int64 {
	sum := sha256.Sum256(append(make([]byte, 8), recipient...))
	return int64(binary.BigEndian.Uint64(sum[:8]))
}

// stripeOf returns the striped advisory lock that admissions take in shared mode. Bulk first admissions take it
// exclusively.
func stripeOf(schema string, recipient int64) (class, stripe int32) {
	h := fnv.New32a()
	_, _ = h.Write([]byte("notifyq limit\x00" + schema))
	return int32(h.Sum32()), int32(uint64(recipient) % 64)
}

// claimTurn returns the advisory lock that serializes a channel's claims.
func claimTurn(schema, channel string) int64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte("notifyq claim\x00" + schema + "\x00" + channel))
	return int64(h.Sum64())
}

// A process that freezes during an admission holds its recipients' locks. It must not block other recipients.
func TestFrozenAdmissionBlocksOnlyItsRecipients(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	frozen, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	recipient := recipientLock("frozen@example.test")
	class, stripe := stripeOf(b.Schema, recipient)
	_, err = frozen.Exec(t.Context(), `select pg_advisory_xact_lock_shared($1, $2), pg_advisory_xact_lock($3)`, class, stripe, recipient)
	require.NoError(t, err)

	c := accepting()
	cfg := b.config(c)
	cfg.RateLimits = []notifyq.RateLimit{{Max: 100, Window: time.Minute}}
	to := func(recipient string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Recipient = recipient }
	}
	held := b.scheduleMany(5, to("frozen@example.test"))
	others := b.scheduleMany(50, to("free@example.test"))
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, len(others))
	requireOnce(t, c, others)
	b.logs.await(t, "worker.recipients_busy")
	require.NoError(t, frozen.Rollback(t.Context()))
	b.awaitCount(notifyq.StatusSent, len(others)+len(held))
	requireOnce(t, c, append(others, held...))
	for _, id := range held {
		require.Equal(t, 1, b.job(id).AttemptCount, "waiting used no attempt")
	}
}

// A process that freezes during a claim holds its channels' claim locks. Other workers proceed without the lock.
func TestFrozenClaimBlocksNoOtherWorker(t *testing.T) {
	t.Parallel()
	for _, lease := range []time.Duration{time.Minute, minLease} { // with minLease, a call times out before the usual wait for the lock
		t.Run(lease.String(), func(t *testing.T) {
			t.Parallel()
			newBundle(t).deliverPastFrozenClaim(lease)
		})
	}
}

// deliverPastFrozenClaim holds the claim lock until the test ends, and requires a new worker to deliver without it.
func (b *bundle) deliverPastFrozenClaim(lease time.Duration) {
	t := b.t
	t.Helper()
	ids := b.scheduleMany(20)
	frozen, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = frozen.Rollback(context.Background()) })
	_, err = frozen.Exec(t.Context(), `select pg_advisory_xact_lock($1)`, claimTurn(b.Schema, "EMAIL"))
	require.NoError(t, err)
	c := accepting()
	cfg := b.config(c)
	cfg.Lease = lease
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	b.logs.await(t, "worker.claim_turn_timeout")
	more := b.scheduleMany(20)
	b.awaitCount(notifyq.StatusSent, len(ids)+len(more))
	requireOnce(t, c, append(ids, more...))
}

// A slow full scan postpones the next one. Waiting for the lock must not count as part of the scan.
func TestFrozenClaimDelaysNoLateCommit(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newBundle(t)
	b.deliverPastFrozenClaim(time.Minute)

	late, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	job, err := b.client.ScheduleTx(t.Context(), late, notifyq.Notification{
		IdempotencyKey: "late", Recipient: "u@example.test", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
		ExpiresAt: time.Now().Add(15 * time.Second),
	})
	require.NoError(t, err)
	b.await(b.schedule(), notifyq.StatusSent)
	require.NoError(t, late.Commit(t.Context()))
	b.await(job.ID, notifyq.StatusSent)
}

// Slots freed by rate-limited jobs are refilled at once, not one batch per poll, because other jobs wait behind them.
func TestRateLimitedBacklogIsDeferredWithoutWaitingForPolls(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	cfg := b.config(c)
	cfg.RateLimits = []notifyq.RateLimit{{Max: 2, Window: time.Hour}}
	cfg.PollInterval = time.Hour
	cfg.PollOnly = true
	cfg.BatchSize = 20
	cfg.Concurrency = 2
	b.scheduleMany(200, func(n *notifyq.Notification) { n.Recipient = "hot@example.test" })
	behind := b.schedule(func(n *notifyq.Notification) { n.Recipient = "other@example.test" })
	b.start(cfg)
	b.await(behind, notifyq.StatusSent)
	b.awaitCount(notifyq.StatusSent, 3)
}
