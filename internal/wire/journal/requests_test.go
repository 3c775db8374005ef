package journal

import (
	"strconv"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestRequestTailsDifferForEveryContact(t *testing.T) {
	var contacts []string
	for i := range 2000 { // enough for their hashes to collide
		contacts = append(contacts, strconv.Itoa(i))
	}

	seen := map[Tail]bool{}
	for _, tail := range RequestTails(uuid.New(), "ann", contacts) {
		seen[tail] = true
		require.NotEqual(t, tail, tail.ForFallback())
	}
	require.Len(t, seen, len(contacts))
}

// A replay must recognize the jobs of earlier releases.
func TestRequestTailsDoNotChange(t *testing.T) {
	request := uuid.MustParse("01a2e1a2-7a9b-7d7c-8000-4792ebc72508")
	require.Equal(t, map[string]Tail{"EMAIL": {0x18, 0x07, 0x61, 0xd0, 0x3b, 0x5d}}, RequestTails(request, "ann", []string{"EMAIL"}))
}
