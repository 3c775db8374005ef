package secret

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzClean(f *testing.F) {
	for _, text := range []string{
		"k1", `"k1"`, "'k1'", "“k1”", " k1\r\n", "\ufeff\"k1\"\n", "\"k1\n\"", "k1\u00a0\u200b",
	} {
		require.Equal(f, "k1", Clean(text), "%q", text)
		f.Add(text)
	}
	for _, text := range []string{`"`, `"k1`, `k1'`, `"k1'`, `k"1`, "password='a b'"} {
		require.Equal(f, text, Clean(text))
	}
	f.Fuzz(func(t *testing.T, text string) {
		cleaned := Clean(text)
		require.Equal(t, strings.TrimSpace(cleaned), cleaned)
		require.Contains(t, text, cleaned)
	})
}
