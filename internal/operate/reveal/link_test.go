package reveal

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzReplaceLink(f *testing.F) {
	const link = "https://example.com/u/0123456789abcdefgh"
	for _, payload := range []string{"", link, link[1:], "a" + link + link + "b", "x" + link[1:] + link} {
		f.Add(payload, link)
	}
	f.Add("aaaaa", "aa")
	f.Fuzz(func(t *testing.T, payload, link string) {
		if link != "" {
			require.Equal(t, strings.ReplaceAll(payload, link, shownLink), string(replaceLink([]byte(payload), []byte(link))))
		}
	})
}
