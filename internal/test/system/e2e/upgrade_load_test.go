package e2e_test

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// The latest release keeps scheduling and delivering during the migrations, if there are any. The current worker and API then
// take over without losing or repeating a job. NOTIFYQ_TEST_UPGRADE_JOBS sets the number of jobs that are already stored.
func TestSystemUpgradeUnderLoad(t *testing.T) {
	begin(t)
	stored, err := strconv.Atoi(cmp.Or(os.Getenv("NOTIFYQ_TEST_UPGRADE_JOBS"), "5000"))
	require.NoError(t, err)
	r := newRolling(t)
	r.environ = append(r.environ, "WORKER_CONCURRENCY=10", "WORKER_BATCH_SIZE=100")
	api := newCaller(t, r.released("notifyq-api").base())
	api.key = shop
	for first := 0; first < stored; first += 1000 {
		items := make([]string, 1000)
		for i := range items {
			items[i] = notification(fmt.Sprint("later-", first+i), `"delaySeconds":86400`)
		}
		api.post("/notifications/batch", `{"notifications":[`+strings.Join(items, ",")+`]}`).want(http.StatusOK)
	}
	old := r.released("notifyq-worker")

	var load errgroup.Group
	var accepted atomic.Int64
	var stop atomic.Bool
	var slowest time.Duration
	var serving atomic.Pointer[caller]
	serving.Store(api)
	defer stop.Store(true)
	load.Go(func() error {
		defer stop.Store(true)
		for ; !stop.Load(); time.Sleep(2 * time.Millisecond) {
			began := time.Now()
			response, err := serving.Load().try(http.MethodPost, "/notifications", notification(fmt.Sprint("now-", accepted.Load())))
			if err != nil || response.status != http.StatusCreated {
				return cmp.Or(err, fmt.Errorf("status %d", response.status))
			}
			slowest = max(slowest, time.Since(began))
			accepted.Add(1)
		}
		return nil
	})
	keepsDelivering := func() {
		next := fmt.Sprint("now-", accepted.Load()+50)
		until(t, "jobs are delivered", func() bool { return stop.Load() || len(r.gateway.seen(next)) > 0 })
	}
	keepsDelivering()
	began := time.Now()
	r.migrate()
	took := time.Since(began)
	keepsDelivering()
	r.worker()
	keepsDelivering()
	serving.Store(r.as(shop))
	keepsDelivering()
	old.terminate()
	require.Zero(t, old.code())
	keepsDelivering()
	stop.Store(true)
	require.NoError(t, load.Wait())

	for i := range accepted.Load() {
		recipient := fmt.Sprint("now-", i)
		r.gateway.awaits(recipient, 1)
		require.Len(t, r.gateway.seen(recipient), 1)
	}
	r.published()
	r.db.CheckInvariants(t)
	t.Logf("migrated %d jobs in %v; %d requests, the slowest in %v", stored, took, accepted.Load(), slowest)
}
