package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// claimAll claims what is due, under one token.
func (b *bundle) claimAll(n int) ([]store.Claimed, uuid.UUID) {
	b.t.Helper()
	b.store.SetCTIDMode(store.CTIDOn) // otherwise rows have no ctid under NOTIFYQ_TEST_CTID=off
	token := uuid.New()
	probes := []store.Range{{Priority: 3, Limit: n}, {Priority: 2, Limit: n}, {Priority: 1, Limit: n}}
	jobs, _, err := b.store.Claim(b.t.Context(), b.Pool, store.Claimant{Worker: "w", Token: token, Lease: time.Minute},
		store.Lane{Channel: "EMAIL", Limit: n, Ranges: probes})
	require.NoError(b.t, err)
	require.Len(b.t, jobs, n)
	return jobs, token
}

// The ctid from a claim is only a hint: whatever row is there now, only the right row is updated.
func TestRecordFindsRowsThatMovedSinceTheClaim(t *testing.T) {
	t.Parallel()
	for name, mislead := range map[string]func(b *bundle, jobs []store.Claimed){
		"another job of the claim is there": func(_ *bundle, jobs []store.Claimed) { jobs[0].Location = jobs[3].Location },
		"nothing is there":                  func(_ *bundle, jobs []store.Claimed) { jobs[0].Location.BlockNumber = 1 << 30 },
		"it is not known":                   func(_ *bundle, jobs []store.Claimed) { jobs[0].Location = store.RowLocation{} },
		"two have changed their rows": func(_ *bundle, jobs []store.Claimed) {
			jobs[0].Location, jobs[1].Location = jobs[1].Location, jobs[0].Location
		},
		"the row was written again": func(b *bundle, jobs []store.Claimed) {
			b.exec(`update @notification_queue set leased_until = leased_until + interval '1 second' where id = '` + jobs[0].ID.String() + `'`)
		},
		"the table was rewritten": func(b *bundle, jobs []store.Claimed) {
			b.exec(`vacuum full @notification_queue`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.scheduleMany(4)
			jobs, token := b.claimAll(4)
			mislead(b, jobs)
			batch := &store.Batch{Worker: "w", Events: true}
			want := make([]uuid.UUID, 0, 2)
			for _, j := range jobs[:2] {
				batch.Sent = append(batch.Sent, store.Sent{ID: j.ID, Token: token, Location: j.Location, ProviderID: "p-" + j.ID.String()})
				want = append(want, j.ID)
			}
			done, err := b.store.Record(t.Context(), b.Pool, batch)
			require.NoError(t, err)
			require.ElementsMatch(t, want, done)
			require.Equal(t, 2, one[int](b, `select count(*)::int from @notification_outcomes where provider_id = 'p-' || id`))
			require.Equal(t, 2, one[int](b, `select count(*)::int from @notification_queue where status = 1`), "the others are still held")
			again, err := b.store.Record(t.Context(), b.Pool, batch)
			require.NoError(t, err)
			require.Empty(t, again)
		})
	}
}

// One job has a wrong ctid and another has none. The two are found by ID and must not be confused.
func TestRecordFallsBackToIDForWrongOrMissingCTID(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(3)
	jobs, token := b.claimAll(3)
	jobs[0].Location.BlockNumber = 1 << 30
	jobs[2].Location = store.RowLocation{}
	batch := &store.Batch{Worker: "w"}
	for _, j := range jobs {
		batch.Sent = append(batch.Sent, store.Sent{ID: j.ID, Token: token, Location: j.Location})
	}
	done, err := b.store.Record(t.Context(), b.Pool, batch)
	require.NoError(t, err)
	require.Len(t, done, 3)
}

func TestRecordByCTIDIsFencedByTheToken(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(2)
	jobs, token := b.claimAll(2)
	done, err := b.store.Record(t.Context(), b.Pool, &store.Batch{Worker: "w", Sent: []store.Sent{
		{ID: jobs[0].ID, Token: uuid.New(), Location: jobs[0].Location}, {ID: jobs[1].ID, Token: token, Location: jobs[1].Location},
	}})
	require.NoError(t, err)
	require.Equal(t, []uuid.UUID{jobs[1].ID}, done)
	require.Equal(t, 1, one[int](b, `select count(*)::int from @notification_queue`))
}

// If the second statement fails, the rows already written by ctid are kept and the rest are retried.
func TestRecordReportsAFailureOfItsSecondStatement(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(2)
	jobs, token := b.claimAll(2)
	b.exec(`update @notification_queue set leased_until = leased_until + interval '1 second' where id = '` + jobs[0].ID.String() + `'`)
	release := b.blockRecords(jobs[0].ID)
	batch := &store.Batch{Worker: "w"}
	for _, j := range jobs {
		batch.Sent = append(batch.Sent, store.Sent{ID: j.ID, Token: token, Location: j.Location})
	}
	_, err := b.store.Record(t.Context(), b.Pool, batch)
	require.True(t, store.IsRowError(err), "%v", err)
	require.True(t, store.InPart(err))
	release()
	done, err := b.store.Record(t.Context(), b.Pool, batch)
	require.NoError(t, err)
	require.Equal(t, []uuid.UUID{jobs[0].ID}, done)
	require.Equal(t, 2, one[int](b, `select count(*)::int from @notification_outcomes`))
}
