package httpapi

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// A program that decodes the API's jobs can also decode archived jobs.
func TestArchivedJobsMatchAPIFormat(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 678_000, time.UTC)
	full := notifyq.Job{
		ID: uuid.New(), Status: notifyq.StatusSent, Tenant: "t", IdempotencyKey: "k", Recipient: "r", Channel: "EMAIL", Priority: notifyq.PriorityHigh,
		ScheduledAt: at, NextAttemptAt: at, ExpiresAt: at, AttemptCount: 2, MaxAttempts: 3, LastError: "e", Reason: "why", ProviderID: "p",
		SentAt: at, FailedAt: at, DeadLetteredAt: at, CancelledAt: at, RedriveCount: 1, LastRedrivenAt: at, CreatedAt: at, UpdatedAt: at,
		Group: "g", Category: "c", TimeZone: "UTC", Sensitive: true, FallbackID: uuid.New(), FallbackFor: uuid.New(), FallbackStarted: true,
		Digest: notifyq.Digest{Key: "d", Window: time.Minute}, DigestID: uuid.New(), DigestSize: 2,
		DeliveryState: notifyq.DeliveryBounced, DeliveryStateAt: time.Now(),
	}
	attempt := notifyq.Attempt{RedriveCount: 1, Number: 2, StartedAt: at, EndedAt: at, Class: "timeout", Error: "e", Worker: "w"}
	for _, archived := range []notifyq.ArchivedJob{
		{Job: full, Attempts: []notifyq.Attempt{attempt}},
		{Job: notifyq.Job{Status: notifyq.StatusFailed, Priority: notifyq.PriorityLow}, Attempts: []notifyq.Attempt{{}}},
	} {
		got := sentMembers(t, archived)
		for name, want := range sentMembers(t, newJobBody(&archived.Job)) {
			require.Equal(t, want, got[name], name)
		}
		require.Equal(t, sentMembers(t, newAttemptBody(&archived.Attempts[0])), got["attempts"].([]any)[0])
	}
}

func sentMembers(t *testing.T, v any) (all map[string]any) {
	t.Helper()
	text, err := json.Marshal(v)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &all))
	return all
}
