package notifyq

import (
	"bufio"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestJSONLinesWritesToAPipe(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	type syncer interface {
		io.Writer
		Sync() error
	}
	for _, to := range []io.Writer{w, struct{ syncer }{w}, bufio.NewWriter(w)} {
		require.NoError(t, JSONLines(to)(t.Context(), nil, make([]ArchivedJob, 1)))
	}
	require.NoError(t, w.Close())
	lines, err := io.ReadAll(r)
	require.NoError(t, err)
	require.Equal(t, 3, strings.Count(string(lines), "\n"))
	require.Error(t, JSONLines(w)(t.Context(), nil, make([]ArchivedJob, 1)))
}
