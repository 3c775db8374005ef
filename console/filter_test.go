package console

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzFilterSurvivesItsURL(f *testing.F) {
	f.Add("status=failed&tenant=a%26b%3F&error=%E2%80%A2&since=2026-01-02+03:04&until=x")
	f.Fuzz(func(t *testing.T, query string) {
		values, _ := url.ParseQuery(query)
		want := parseFilter(values)
		link, err := url.Parse(want.URL("activity"))
		require.NoError(t, err)
		require.Equal(t, want, parseFilter(link.Query()))
	})
}
