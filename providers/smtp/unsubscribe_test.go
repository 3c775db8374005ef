package smtp

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnsubscribeHeadersHaveOneWebAddress(t *testing.T) {
	t.Parallel()
	const link, oneClick = "https://shop.example/u/a", "List-Unsubscribe=One-Click"
	for own, want := range map[string][]string{
		`null`:                      {"<" + link + ">", oneClick},
		`"<mailto:u@shop.example>"`: {"<" + link + ">, <mailto:u@shop.example>", oneClick},
		`"<https://own.example>"`:   {"<https://own.example>"},
	} {
		s, d := startServer(t, nil), delivery(t)
		d.UnsubscribeURL, d.Payload = link, []byte(`{"subject":"s","text":"t","headers":{"list-unsubscribe":`+own+`}}`)
		_, err := newProvider(t, s.config()).Deliver(t.Context(), d)
		require.NoError(t, err)
		header := s.all()[0].parse(t).header
		require.Equal(t, want, append(header["List-Unsubscribe"], header["List-Unsubscribe-Post"]...))
	}
}
