package store

import (
	"crypto/sha256"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestProcessesThatMakeTheFirstSealAtOnceEndWithTheSame(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	var got [8][]byte
	var all sync.WaitGroup
	for i := range got {
		all.Go(func() {
			offered := sha256.Sum256([]byte{byte(i)})
			secret, err := NewConsoleSeals(db.Schema).Secret(t.Context(), db.Pool, offered[:])
			if err != nil {
				t.Error(err)
			}
			got[i] = secret
		})
	}
	all.Wait()
	require.Len(t, got[0], sha256.Size)
	for _, secret := range got {
		require.Equal(t, got[0], secret)
	}
}
