package e2e_test

import (
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSystemScriptOnboardsAndPurgesATenantOverHTTP(t *testing.T) {
	begin(t)
	for _, tool := range []string{"bash", "curl"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(tool + " is needed")
		}
	}
	events := &output{}
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(events, r.Body) }))
	t.Cleanup(hook.Close)
	const backend, token = "backend-0123456789abcdef", "reports-0123456789abcdef"
	s := assemble(t, 1, append(newMailServer(t, func(string) string { return "" }),
		"API_KEYS="+backend+":*:tenants+operate", "CHANNELS=EMAIL", "API_REQUIRE_REASON=true", "REPORT_EVENTS=true", "REPORTS_GENERIC_TOKEN="+token,
		"ENCRYPTION_KEYS="+base64.StdEncoding.EncodeToString([]byte("0123456789abcdefghijklmnopqrstuv")), "TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8")...)

	script := exec.CommandContext(t.Context(), "bash", filepath.Join("../../../..", "examples", "curl", "onboard-tenant.sh"), s.api.base())
	script.Env = []string{"PATH=" + os.Getenv("PATH"), "BACKEND_KEY=" + backend, "REPORTS_TOKEN=" + token, "HOOK_URL=" + hook.URL}
	out, err := script.CombinedOutput()
	require.NoError(t, err, string(out))
	require.True(t, strings.HasSuffix(string(out), "ok\n"), string(out))
	require.NotContains(t, string(out), "notifyq_")
	require.Contains(t, events.String(), "notification.bounced")
	for _, table := range []string{"notifications", "tenant_senders", "tenant_endpoints", "api_keys where revoked_at is null"} {
		var rows int
		require.NoError(t, s.db.Pool.QueryRow(t.Context(), "select count(*) from "+s.table(table)).Scan(&rows))
		require.Zero(t, rows, table)
	}
}
