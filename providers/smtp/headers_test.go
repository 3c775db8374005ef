package smtp

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPayloadHeadersAreSent(t *testing.T) {
	t.Parallel()
	s := startServer(t, nil)
	d := delivery(t)
	link := "<https://shop.example/unsubscribe/" + strings.Repeat("x", 200) + ">, <mailto:u@shop.example>"
	d.Payload = []byte(`{"subject":"Offers","text":"Hi","headers":{
		"List-Unsubscribe":"` + link + `","list-unsubscribe-post":"List-Unsubscribe=One-Click"}}`)
	_, err := newProvider(t, s.config()).Deliver(t.Context(), d)
	require.NoError(t, err)
	header := s.all()[0].parse(t).header
	require.Equal(t, []string{link}, header["List-Unsubscribe"])
	require.Equal(t, []string{"List-Unsubscribe=One-Click"}, header["List-Unsubscribe-Post"])
}

// Some servers and clients treat a header whose first line is empty as having no value.
func TestNoHeaderHasAnEmptyFirstLine(t *testing.T) {
	t.Parallel()
	s := startServer(t, nil)
	cfg := s.config()
	cfg.From = strings.Repeat("N", 70) + " <" + strings.Repeat("s", 60) + "@shop.example>"
	d := delivery(t)
	d.Recipient = strings.Repeat("r", 60) + "@" + strings.Repeat("d", 60) + ".example.test"
	d.Payload = []byte(`{"subject":"` + strings.Repeat("ü", 300) + `","text":"a:\n b","replyTo":"` + strings.Repeat("q", 60) + `@shop.example"}`)
	_, err := newProvider(t, cfg).Deliver(t.Context(), d)
	require.NoError(t, err)
	header, _, _ := strings.Cut(s.all()[0].data, "\r\n\r\n")
	for line := range strings.SplitSeq(header, "\r\n") {
		require.False(t, strings.HasSuffix(strings.TrimSpace(line), ":"), line)
		require.LessOrEqual(t, len(line), 998)
		require.False(t, strings.HasPrefix(line, "Subject:") && len(line) > 76, "RFC 2047, 2: %s", line)
	}
}
