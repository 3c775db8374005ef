package dev

import (
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestTenantWebhooksReachALocalReceiver(t *testing.T) {
	t.Parallel()
	var received output
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = received.Write([]byte(r.URL.Path)) }))
	defer receiver.Close()
	r := run(t, dbtest.New(t))
	r.shows(t, "Ctrl-C")
	base := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(r.screen.String())
	for _, call := range [][2]string{
		{"/webhook-endpoints", `{"name":"crm","url":"` + receiver.URL + `/crm"}`}, {"/webhook-endpoints/crm/test", `{}`},
	} {
		response, err := receiver.Client().Post(base+call[0], "application/json", strings.NewReader(call[1]))
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Less(t, response.StatusCode, 300, call[0])
	}
	require.Eventually(t, func() bool { return received.String() == "/crm" }, patience, patience/1000)
	require.NoError(t, r.end(t))
}

func TestTenantWebhooksCannotReachLoopbackOfAPublicServer(t *testing.T) {
	t.Parallel()
	var s settings.Settings
	allowTenantWebhooks(&s, &net.TCPAddr{IP: net.IPv4zero, Port: 3000})
	require.Empty(t, s.TenantWebhookAllowCIDRs)
}
