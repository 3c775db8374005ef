package deliveryreport

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The key is that of 0.5.0 with Go 1.26.
func TestKeyOfAReportDoesNotDependOnTheUnicodeVersion(t *testing.T) {
	t.Parallel()
	require.Equal(t, "74f55621-f153-8d10-8f01-46e78ceaa5b4", hash("bounced", "é\U0001fae9@example.com").String()) // new in Unicode 16
}
