package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestStatementsFindAJobThatIsEssentialInAnotherCase(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	job := aJob()
	job.Tenant = "shop"
	job.Category = "Receipts"
	job.ExpiresAt = b.now().Add(time.Hour)
	id := b.insert(job)

	requireEssential := func(want bool) {
		t.Helper()
		categories := must(b.store.EssentialCategories(t.Context(), b.Pool, []uuid.UUID{id}))
		require.Equal(t, want, len(categories) == 1, "erasure")
		urgent := must(b.store.FindUrgent(t.Context(), b.Pool, job.Channel, job.Priority, []string{AllTenants}, 10))
		require.Equal(t, want, len(urgent) == 1, "reserves")
	}

	require.NoError(t, b.store.SetPolicy(t.Context(), b.Pool, PolicyKey{Category: "receipts"}, `{}`))
	require.NoError(t, b.store.SetPolicy(t.Context(), b.Pool, PolicyKey{Category: "billing"}, `{"essential": true}`))
	requireEssential(false)

	require.NoError(t, b.store.SetPolicy(t.Context(), b.Pool, PolicyKey{Category: "RECEIPTS"}, `{"essential": true}`))
	requireEssential(true)

	require.NoError(t, b.store.SetPolicy(t.Context(), b.Pool, PolicyKey{Override: true, Tenant: "shop", Category: "Receipts"}, `{}`))
	requireEssential(false)
}
