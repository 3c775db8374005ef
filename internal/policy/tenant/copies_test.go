package tenant

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestCopiesAreCountedAsTheyAreSent(t *testing.T) {
	t.Parallel()
	job := &store.Claimed{}
	job.Recipient = "Lee, Ann <ann@x.test>"
	job.Payload = []byte(`{"cc":["ann@x.test","Acme, Inc. <b@x.test>"],"bcc":"Acme [EU] <B@x.test>"}`)
	require.EqualValues(t, 1, Copies(job))
}
