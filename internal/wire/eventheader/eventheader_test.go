package eventheader

import (
	"bufio"
	"bytes"
	"net/http"
	"net/textproto"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHeadersThatControlATransportAreRefused(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Authorization", "CC", "bcc", "Nats-Msg-Id", "NOTIFYQ_ID", "Webhook-Signature", "Host", "a:b", ""} {
		require.NotEmpty(t, Check(map[string]string{name: "v"}), name)
	}
	for _, name := range []string{"Content-Type", "ce_type", "tracestate", "X-Request-Id", "ccy", "Hostname"} {
		require.Empty(t, Check(map[string]string{name: "v"}), name)
	}
}

func FuzzAnAcceptedHeaderArrivesUnchanged(f *testing.F) {
	f.Add("Content-Type", `application/json; charset="utf-8"`)
	f.Add("a", "b\r\nAuthorization: c")
	f.Add("a.b_c", " b")
	f.Add("a", "")

	f.Fuzz(func(t *testing.T, name, value string) {
		if Check(map[string]string{name: value}) != "" {
			return
		}

		var wire bytes.Buffer
		require.NoError(t, http.Header{name: {value}}.Write(&wire))
		wire.WriteString("\r\n")

		got, err := textproto.NewReader(bufio.NewReader(&wire)).ReadMIMEHeader()
		require.NoError(t, err)
		require.Equal(t, textproto.MIMEHeader{textproto.CanonicalMIMEHeaderKey(name): {value}}, got)
	})
}
