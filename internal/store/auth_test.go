package store

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func hashOf(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

func TestAPIKeyIsValidUntilReplacedAndRevoked(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	keys := NewAPIKeys(db.Schema)
	holding := func() (hashes []byte, ever bool) {
		all, ever, err := keys.Valid(t.Context(), db.Pool)
		require.NoError(t, err)
		for _, k := range all {
			require.Equal(t, []any{"ann", "shop", []string{"read", "operate"}}, []any{k.Name, k.Tenant, k.Scopes})
			hashes = append(hashes, k.Hash[0])
		}
		return hashes, ever
	}
	hashes, ever := holding()
	require.Empty(t, hashes)
	require.False(t, ever)

	ann := APIKey{Hash: hashOf(1), Name: "ann", Tenant: "shop", Scopes: []string{"read", "operate"}}
	expires, taken, err := keys.Create(t.Context(), db.Pool, ann, 48*time.Hour, "")
	require.NoError(t, err)
	require.False(t, taken)
	require.WithinDuration(t, time.Now().Add(48*time.Hour), expires, time.Hour)
	ann.Hash = hashOf(2)
	_, taken, err = keys.Create(t.Context(), db.Pool, ann, 0, "")
	require.NoError(t, err)
	require.True(t, taken)

	made, oldUntil, found, err := keys.Replace(t.Context(), db.Pool, "ann", hashOf(3), time.Hour, "")
	require.NoError(t, err)
	require.True(t, found)
	require.Equal(t, []any{"shop", []string{"read", "operate"}}, []any{made.Tenant, made.Scopes})
	require.WithinDuration(t, time.Now().Add(48*time.Hour), made.ExpiresAt, time.Hour, "as long as the one before")
	require.WithinDuration(t, time.Now().Add(time.Hour), oldUntil, 30*time.Minute)
	hashes, _ = holding()
	require.Equal(t, []byte{1, 3}, hashes)
	all, _, err := keys.Valid(t.Context(), db.Pool)
	require.NoError(t, err)
	require.InDelta(t, time.Hour, all[0].Left, float64(time.Minute))
	require.Equal(t, 24*time.Hour, all[1].Left, "a day at most")

	_, _, _, err = keys.Replace(t.Context(), db.Pool, "ann", hashOf(4), 0, "")
	require.NoError(t, err)
	hashes, _ = holding()
	require.Equal(t, []byte{4}, hashes, "without grace all before it end at once")
	listed, err := keys.List(t.Context(), db.Pool)
	require.NoError(t, err)
	require.Len(t, listed, 1)

	ended, known, err := keys.Revoke(t.Context(), db.Pool, "ann", "")
	require.NoError(t, err)
	require.Equal(t, 1, ended)
	require.True(t, known)
	hashes, ever = holding()
	require.Empty(t, hashes)
	require.True(t, ever)
	ended, known, err = keys.Revoke(t.Context(), db.Pool, "ann", "")
	require.NoError(t, err)
	require.Zero(t, ended)
	require.True(t, known)
	_, known, err = keys.Revoke(t.Context(), db.Pool, "bob", "")
	require.NoError(t, err)
	require.False(t, known)
	for _, name := range []string{"ann", "bob"} {
		_, _, found, err = keys.Replace(t.Context(), db.Pool, name, hashOf(5), 0, "")
		require.NoError(t, err)
		require.False(t, found)
	}
	ann.Hash = hashOf(6)
	_, taken, err = keys.Create(t.Context(), db.Pool, ann, 0, "")
	require.NoError(t, err)
	require.False(t, taken, "a revoked key's name is free")
}

func TestConcurrentRotationsLeaveOneCurrentKey(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	keys := NewAPIKeys(db.Schema)
	_, _, err := keys.Create(t.Context(), db.Pool, APIKey{Hash: hashOf(1), Name: "ann", Scopes: []string{"read"}}, 0, "")
	require.NoError(t, err)
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			_, _, found, err := keys.Replace(t.Context(), db.Pool, "ann", hashOf(byte(10+i)), time.Hour, "")
			if err != nil || !found {
				t.Errorf("%v, found: %t", err, found)
			}
		})
	}
	wg.Wait()
	all, _, err := keys.Valid(t.Context(), db.Pool)
	require.NoError(t, err)
	require.Len(t, all, 9)
	listed, err := keys.List(t.Context(), db.Pool)
	require.NoError(t, err)
	current := 0
	for _, k := range listed {
		if k.ReplacedAt.IsZero() {
			current++
		}
	}
	require.Equal(t, 1, current)
}

// An operator may write 'infinity' by hand.
func TestAPIKeyMayLastForever(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	keys := NewAPIKeys(db.Schema)
	_, err := db.Pool.Exec(t.Context(), "insert into "+db.Schema+`.api_keys (hash, name, tenant, scopes, expires_at)
		values ($1, 'ann', '', array['read'], 'infinity')`, hashOf(1))
	require.NoError(t, err)
	all, _, err := keys.Valid(t.Context(), db.Pool)
	require.NoError(t, err)
	require.Len(t, all, 1)
	_, _, found, err := keys.Replace(t.Context(), db.Pool, "ann", hashOf(2), time.Hour, "")
	require.NoError(t, err)
	require.True(t, found)
}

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
	sessions := NewConsoleSessions(db.Pool, db.Schema)
	expired := uuid.New()
	valid := uuid.New()
	require.NoError(t, sessions.End(t.Context(), valid, time.Now().Add(time.Hour)))
	require.NoError(t, sessions.End(t.Context(), expired, time.Now().Add(-25*time.Hour)))
	require.NoError(t, sessions.End(t.Context(), uuid.New(), time.Now()))
	for session, want := range map[uuid.UUID]bool{expired: false, valid: true} {
		ended, err := sessions.Ended(t.Context(), session)
		require.NoError(t, err)
		require.Equal(t, want, ended)
	}
}
