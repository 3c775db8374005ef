package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

func TestDigestIsSentWhileItsTenantsBacklogIsFull(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Backlog: 1}, operator))
	item := b.schedule(func(n *notifyq.Notification) { n.Tenant, n.Digest = "acme", &notifyq.Digest{Window: time.Hour} })
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	b.run(accepting())
	b.await(b.await(item, notifyq.StatusCancelled).DigestID, notifyq.StatusSent)
}

// pruneAll deletes every finished job that retention need not keep, and returns their number.
func (b *bundle) pruneAll(after uuid.UUID) int {
	done, err := b.store.PruneJobs(b.t.Context(), b.Pool, after, -time.Hour, 100)
	require.NoError(b.t, err)
	return done.Deleted
}

func TestRetentionKeepsItemsAndDigestUntilTheOutcomeIsPublished(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	inDigest := func(n *notifyq.Notification) {
		n.Recipient = "ann@example.com"
		n.Group = "g"
		n.Digest = &notifyq.Digest{Window: time.Hour}
	}
	first, second := b.schedule(inDigest), b.schedule(inDigest)
	built := &store.NewDigest{Items: []uuid.UUID{first, second}, Job: store.NewJob{
		Options: store.Options{Group: "g", DigestSize: 2}, Key: "digest", Fingerprint: []byte("digest"), Payload: []byte(`{}`),
		Channel: "EMAIL", Recipient: "ann@example.com", RecipientKey: "ann@example.com", Priority: 2, MaxAttempts: 1,
	}}
	require.NoError(t, pgx.BeginFunc(t.Context(), b.Pool, func(tx pgx.Tx) error {
		return b.store.InsertDigests(t.Context(), tx, []*store.NewDigest{built})
	}))
	digest := built.ID
	require.Zero(t, b.pruneAll(uuid.Nil), "the digest is in the queue")

	b.end(notifyq.StatusSent, "", digest)
	require.Equal(t, notifyq.GroupProgress{Total: 3, Sent: 1, Cancelled: 2, Digested: 2}, b.groupProgress("g"))
	b.exec(`insert into @finished_jobs values ($1, now())`, digest)
	require.Zero(t, b.pruneAll(uuid.Nil), "the digest's events are not written")

	b.exec(`update @finished_jobs set job_id = $1`, first)
	require.Equal(t, 1, b.pruneAll(uuid.Nil))
	require.True(t, b.exists(first) && b.exists(digest), "the first item still needs its digest's outcome")

	b.exec(`delete from @finished_jobs`)
	require.Equal(t, 2, b.pruneAll(uuid.Nil))
}

func TestRetentionKeepsAFallbackAsLongAsItsPrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	primary, fallback := b.scheduleWithFallback()
	b.end(notifyq.StatusSent, "", fallback)
	require.Zero(t, b.pruneAll(uuid.Nil))
	b.end(notifyq.StatusCancelled, "fallback_started", primary)
	require.Zero(t, b.pruneAll(primary), "the batch does not include the primary")
	require.Equal(t, 2, b.pruneAll(uuid.Nil))
}
