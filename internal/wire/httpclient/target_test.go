package httpclient

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTargetEncodesOnlyWhatServersRefuseInAQuery(t *testing.T) {
	t.Parallel()
	target, rule := Guard{}.Target(`https://example.test/a%2Fb/ö?shop=Köln&b[]="a"+%2f&a`)
	require.Empty(t, rule)
	require.Equal(t, `/a%2Fb/%C3%B6?shop=K%C3%B6ln&b[]=%22a%22+%2f&a`, target.RequestURI())
}

func TestTargetKeepsAnEncodedSlashBesideAnyCharacter(t *testing.T) {
	t.Parallel()
	for c := ' '; c <= '~'; c++ {
		if c == '#' || c == '%' { // neither is valid there
			continue
		}

		target, rule := Guard{}.Target("https://example.test/a%2Fb/" + string(c))
		require.Empty(t, rule)
		require.Contains(t, target.RequestURI(), "/a%2Fb/", "%q", c)
	}
}

func FuzzEncodeQuery(f *testing.F) {
	f.Add("shop=Köln&a=%20 <\xff")
	f.Fuzz(func(t *testing.T, raw string) {
		encoded := EncodeQuery(raw)
		require.Regexp(t, `^[!-~]*$`, encoded)
		require.Equal(t, encoded, EncodeQuery(encoded))

		if want, err := url.QueryUnescape(raw); err == nil {
			got, err := url.QueryUnescape(encoded)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	})
}
