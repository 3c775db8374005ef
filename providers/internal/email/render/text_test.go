package render

import (
	"mime/quotedprintable"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzQuotedPrintableMatchesTheStandardLibrary(f *testing.F) {
	for _, end := range []string{"", " ", "\t \n", "=ü", "\r\r\n\rü\n", " x\x00\x7f\xff"} {
		for _, column := range []int{0, 72, 73, 74, 75, 76, 150} {
			f.Add(strings.Repeat("x", column) + end)
		}
	}
	lineFeeds := strings.NewReplacer("\r\n", "\n", "\r", "\n") // after a lone CR, the standard writer can drop the next line break
	f.Fuzz(func(t *testing.T, s string) {
		var want strings.Builder
		w := quotedprintable.NewWriter(&want)
		_, err := w.Write([]byte(lineFeeds.Replace(s)))
		require.NoError(t, err)
		require.NoError(t, w.Close())
		require.Equal(t, want.String(), string(appendQuotedPrintable(nil, s)))
	})
}
