package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKeyFileMayHaveAByteOrderMark(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(path, []byte("\ufeffkey-0123456789abcdef\r\n"), 0o600))
	for _, variable := range []string{"NOTIFYQ_KEY_FILE", "NOTIFYQ_API_KEY_FILE"} {
		key, _, err := readKey("", func(name string) string { return map[string]string{variable: path}[name] })
		require.NoError(t, err)
		require.Equal(t, "key-0123456789abcdef", key)
	}
}
