package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestReplayListsUnknownStatuses(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	const held, other = "019b7ca9-8c88-7abc-8000-0123456789ab", "019b7ca9-8c88-7abc-8000-ba9876543210"
	l := newLive(t)
	for _, more := range []string{"", other + ",delivered\n"} {
		got := l.call(t, Program{
			Args:  strings.Fields("replay - -vendor-log -yes -reason r -o json"),
			Stdin: strings.NewReader("Reference,Status\n" + held + ",Held\n" + more),
		})
		require.Equal(t, exitRemain, got.code, "%+v", got)
		require.Contains(t, got.err, `"Held" (1)`)
		require.Contains(t, got.out, held)
		require.Equal(t, more != "", strings.Contains(got.out, other))
	}
}
