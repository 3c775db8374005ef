package fingerprint

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// The fingerprint is that of 0.5.0 with Go 1.26.
func TestFingerprintDoesNotDependOnTheUnicodeVersion(t *testing.T) {
	t.Parallel()
	const text = "é\U0001fae9\u20c1" // the last two are new in Unicode 16 and 17
	job := store.NewJob{Channel: "PUSH", Recipient: text, Payload: []byte(`{"text":"` + text + `\ufffd"}`)}
	job.Group = text
	require.Equal(t, "30a51dd8a26f0519", hex.EncodeToString(Of(&job)[:8]))
}
