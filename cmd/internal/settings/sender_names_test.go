package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPublicNameHasADefaultAndTenantsNames(t *testing.T) {
	t.Parallel()
	var s Settings
	set := senderNames(&s.SenderNames).read
	require.NoError(t, set("Tracker; acme = Acme, Inc.\r\nlab=E=mc²; "))
	for tenant, want := range map[string]string{"": "Tracker", "Acme": "Tracker", "acme": "Acme, Inc.", "lab": "E=mc²"} {
		require.Equal(t, want, s.SenderName(t.Context(), tenant))
	}
	for given, rule := range map[string]string{
		"A,b=B": "semicolons", "A <a@example.com>": "without <",
		"A;B": "at most one name", "a=A;a=B": "at most one name", "acme=": "1 to 200 bytes", "a\x00": "printable",
		strings.Repeat("a", 201): "1 to 200 bytes", strings.Repeat("a", 1000) + "=A": "tenants of at most",
	} {
		require.ErrorContains(t, set(given), rule)
	}
}
