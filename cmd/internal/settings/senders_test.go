package settings

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/message"
)

func TestParseSenders(t *testing.T) {
	t.Parallel()
	want, err := message.NewSenders(map[string][]string{"": {"shop.test"}, "acme": {"a@x.test", "acme.test"}, "none": {}})
	require.NoError(t, err)
	for _, text := range []string{
		"shop.test;acme=a@x.test,acme.test;none=",
		`'shop.test;acme=a@x.test,acme.test;none='`,
		`shop.test;"acme"="a@x.test,acme.test";none=`,
		"\ufeffacme = Acme <A@x.test>, \r\n \r\nacme=*@acme.test\r\n@shop.test; none=;",
	} {
		got, err := parseSenders(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got)
	}
	for _, text := range []string{
		"shop.test,canary=acme.test", "a=a.test,canary=b@x.test", "canary:acme.test", "*", "canary=a.test,\r\n  b.test", "canary=\na.test",
	} {
		_, err := parseSenders(text)
		require.Error(t, err, text)
		require.NotContains(t, err.Error(), "canary")
	}
}
