package app

import (
	"net/http"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestAPIReadsOnAReplicaWhileThePrimaryIsAway(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	standby := server.Standby(t)
	p := launch(t, settings.RoleAPI, append(fast(db), "DATABASE_READ_URL="+standby.URL())...)
	base := "http://" + p.address
	id := post(t, base).String()
	standby.CatchUp(t)
	server.Stop(t)

	until(t, "it says that the primary is away", func() bool {
		code, body := p.get("/readyz")
		require.Equal(t, http.StatusOK, code, body)
		return strings.Contains(body, `"impaired":["database"]`)
	})
	for _, path := range []string{"/notifications/" + id, "/notifications/" + id + "/attempts", "/notifications", "/notifications?idempotencyKey=" + canaryKey} {
		code, header, body := exchange(t, http.MethodGet, base+path, "")
		require.Equal(t, http.StatusOK, code, body)
		require.Regexp(t, `^(\d+\.\d{3}|unknown)$`, header.Get("Replica-Age"), path)
	}
	code, header, _ := exchange(t, http.MethodGet, base+"/notifications/"+uuid.NewString(), "")
	require.Equal(t, http.StatusServiceUnavailable, code, "nobody knows")
	require.Empty(t, header.Get("Replica-Age"))
	code, _, _ = exchange(t, http.MethodPost, base+"/notifications", `{"idempotencyKey":"k","recipient":"r","channel":"SMS","payload":1}`,
		"Content-Type", "application/json")
	require.Equal(t, http.StatusServiceUnavailable, code)
	failures := "notifyq_sample_failures_total "
	until(t, "it counts the job on the replica", func() bool { // the last sample may be older
		code, body := p.get("/metrics", "Accept", "application/json")
		require.Equal(t, http.StatusOK, code)
		return strings.Contains(body, `"pending":1`)
	})
	_, told := p.get("/metrics")
	require.Contains(t, told, failures+"0\n")

	server.Restart(t)
	until(t, "it is whole again", func() bool {
		code, body := p.get("/readyz")
		return code == http.StatusOK && body == `{"status":"ready","failing":[]}`+"\n"
	})
	require.Zero(t, p.end())
	requireNoCanary(t, p)
}
