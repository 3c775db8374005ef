package render

import (
	"mime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/mailaddr"
)

// FuzzEncodeHeader: encoded headers round-trip.
func FuzzEncodeHeader(f *testing.F) {
	for _, seed := range []string{"plain", "Grüße", "=?UTF-8?Q?x?=", "  a  ", strings.Repeat("x", 100), strings.Repeat("😀", 30)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if !mailaddr.IsHeaderSafe(s) {
			return
		}
		encoded := encodeHeader(s)
		for word := range strings.SplitSeq(encoded, " ") {
			require.LessOrEqual(t, len(word), 75)
		}
		require.True(t, mailaddr.IsASCII(encoded))
		decoded, err := new(mime.WordDecoder).DecodeHeader(encoded)
		require.NoError(t, err)
		require.Equal(t, s, decoded)
	})
}
