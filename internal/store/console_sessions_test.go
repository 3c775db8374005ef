package store

import (
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestConcurrentProcessesAgreeOnCookieSecret(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	var got [8][]byte
	var all sync.WaitGroup
	for i := range got {
		all.Go(func() {
			secret, err := NewConsoleSessions(db.Pool, db.Schema).Secret(t.Context())
			if err != nil {
				t.Error(err)
			}
			got[i] = secret
		})
	}
	all.Wait()
	require.Len(t, got[0], 32)
	for _, secret := range got {
		require.Equal(t, got[0], secret)
	}
}

func TestSignOutPrunesOnlyExpiredSessions(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	sessions, expired, valid := NewConsoleSessions(db.Pool, db.Schema), uuid.New(), uuid.New()
	require.NoError(t, sessions.End(t.Context(), valid, time.Now().Add(time.Hour)))
	require.NoError(t, sessions.End(t.Context(), expired, time.Now().Add(-25*time.Hour)))
	require.NoError(t, sessions.End(t.Context(), uuid.New(), time.Now()))
	for session, want := range map[uuid.UUID]bool{expired: false, valid: true} {
		ended, err := sessions.Ended(t.Context(), session)
		require.NoError(t, err)
		require.Equal(t, want, ended)
	}
}
