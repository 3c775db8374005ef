package e2e_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// An API and two workers share two connections of a PgBouncer in transaction mode, which is killed while they work.
func TestSystemProcessesWorkThroughPgBouncer(t *testing.T) {
	begin(t)
	db := *dbtest.New(t)
	pooler := dbtest.StartPooler(t, db.URL, 2)
	db.URL = pooler.URL() + "&default_query_exec_mode=cache_describe"
	gateway, receiver := newGateway(t), newReceiver(t)
	s := assembleOn(t, &db, 2, append(gateway.settings(), receiver.settings()...)...)
	c := s.as(shop)
	deliver := func(name string) {
		var jobs []job
		for i := range 20 {
			jobs = append(jobs, c.schedule(fmt.Sprintf("%s-%d", name, i)))
		}
		for _, j := range jobs {
			require.Equal(t, 1, c.ends(j.ID, "SENT").AttemptCount)
			require.Len(t, gateway.seen(j.Recipient), 1)
			receiver.awaits(j.ID, 1)
		}
	}
	deliver("before")

	gateway.hold("during")
	during := c.schedule("during")
	gateway.awaits("during", 1)
	pooler.Kill()
	for range 4 { // DATABASE_POOL_MAX: each iteration finds one broken connection
		c.get("/notifications").refused(http.StatusServiceUnavailable, "database_unavailable")
	}
	pooler.Start(t)
	deliver("after")

	for _, p := range s.workers {
		p.stopping()
	}
	require.Equal(t, "PROCESSING", c.job(during.ID).Status)
	gateway.release("during")
	for _, p := range s.workers {
		require.Zero(t, p.code())
	}
	require.Equal(t, "SENT", c.job(during.ID).Status, "recorded before the end")
	require.Len(t, gateway.seen("during"), 1)
}
