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
)

// recipientLock is the advisory lock under which a recipient of the empty tenant is admitted.
func recipientLock(recipient string) int64 {
	sum := sha256.Sum256(append(make([]byte, 8), recipient...))
	return int64(binary.BigEndian.Uint64(sum[:8]))
}

// stripeOf is the advisory lock that an admission shares with others; first admissions, by the thousand, take it alone.
func stripeOf(schema string, recipient int64) (class, stripe int32) {
	h := fnv.New32a()
	_, _ = h.Write([]byte("notifyq limit\x00" + schema))
	return int32(h.Sum32()), int32(uint64(recipient) % 64)
}

// claimTurn is the advisory lock under which a channel's jobs are claimed.
func claimTurn(schema, channel string) int64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte("notifyq claim\x00" + schema + "\x00" + channel))
	return int64(h.Sum64())
}

// A process that is frozen in the middle of an admission holds the locks of its recipients. It holds up nobody else.
func TestFrozenAdmissionHoldsUpOnlyItsRecipients(t *testing.T) {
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

// A process that is frozen in the middle of a claim holds the turn of its channels. The others go on without theirs.
func TestFrozenClaimHoldsUpNobody(t *testing.T) {
	t.Parallel()
	for _, lease := range []time.Duration{time.Minute, 4 * time.Second} {
		t.Run(lease.String(), func(t *testing.T) {
			t.Parallel()
			testFrozenClaim(t, lease)
		})
	}
}

func testFrozenClaim(t *testing.T, lease time.Duration) {
	t.Helper()
	b := newBundle(t)
	ids := b.scheduleMany(20)
	frozen, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = frozen.Rollback(context.Background()) }()
	_, err = frozen.Exec(t.Context(), `select pg_advisory_xact_lock($1)`, claimTurn(b.Schema, "EMAIL"))
	require.NoError(t, err)
	c := accepting()
	cfg := b.config(c)
	cfg.Lease = lease
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: c, Timeout: time.Second}}
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	b.logs.await(t, "worker.claim_turn_timeout")
	more := b.scheduleMany(20)
	b.awaitCount(notifyq.StatusSent, len(ids)+len(more))
	requireOnce(t, c, append(ids, more...))

	// What commits late is still looked for: the wait for the turn was no part of a look from the beginning.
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

// What the limit sends back leaves places, which are filled at once and not a batch a poll: others wait behind it.
func TestBacklogOverItsLimitIsPutAsideWithoutWaitingForPolls(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	cfg := b.config(c)
	cfg.RateLimits = []notifyq.RateLimit{{Max: 2, Window: time.Hour}}
	cfg.PollInterval, cfg.PollOnly, cfg.BatchSize, cfg.Concurrency = time.Hour, true, 20, 2
	b.scheduleMany(200, func(n *notifyq.Notification) { n.Recipient = "hot@example.test" })
	behind := b.schedule(func(n *notifyq.Notification) { n.Recipient = "other@example.test" })
	b.start(cfg)
	b.await(behind, notifyq.StatusSent)
	b.awaitCount(notifyq.StatusSent, 3)
}
