package maillink_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/maillink"
)

func FuzzRelative(f *testing.F) {
	f.Add(`<a href="https://example.com"><img src='cid:l'><a href=OWN/1><a href="#top">`)
	f.Add(`=<a href=`)
	f.Fuzz(func(t *testing.T, rest string) {
		links := maillink.Relative(`<a href="/c/1">`+rest, "OWN")
		if links == nil {
			require.Contains(t, strings.ToLower(rest), "<base")
			return
		}
		require.Equal(t, "/c/1", links[0])

		const site = "https://a.example"
		page, _, _ := maillink.Resolve(`<a href="/c/1">`+rest, func() string { return site }, "OWN")
		require.True(t, strings.HasPrefix(page, `<a href="`+site+`/c/1">`))

		if !strings.Contains(rest, "//") {
			unchanged, _, _ := maillink.Resolve(`<a href="/c/1">`+rest, func() string { return "" }, "OWN")
			require.Equal(t, `<a href="/c/1">`+rest, unchanged)
		}

		for _, link := range links {
			require.NotRegexp(t, `^(https:|cid:|#|OWN|$)`, link)
		}
	})
}

func TestUsualLinksNeedNoTokenizer(t *testing.T) {
	const page = `<a href="https://example.com"><a href = 'mailto:a@example.com'><a href=#top><img src="cid:logo">` +
		`<a href="https://example.com/?src=mail"><a href=""><a href="{{unsubscribe_url}}"><img data-src="lazy.png">`
	require.Zero(t, testing.AllocsPerRun(10, func() { maillink.Relative(page) }))
}

func TestALinkThatStartsWithAQuoteIsRelative(t *testing.T) {
	t.Parallel()
	require.Equal(t, []string{`'#top'`}, maillink.Relative(`<a href="'#top'">`))
}
