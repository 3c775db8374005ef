package registration

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Releases must agree on the fingerprints, or every upgrade would report that the secrets differ.
func TestSecretsHaveShortStableFingerprints(t *testing.T) {
	t.Parallel()
	require.Equal(t, []string{"5b0d", "addb"}, Secret(Key{Name: "WEBHOOK_SECRET"}, "old", "new")().Fingerprints)
}
