package integration

import (
	"testing"
	"time"

	"github.com/notifyq/notifyq"
)

// Timeouts meant for interactive queries must not abort every claim.
func TestShortRoleTimeoutsDoNotStallWorkers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	short := b.through(b.newPool(with(
		"statement_timeout", "50ms", "lock_timeout", "10ms", "idle_in_transaction_session_timeout", "100ms")))
	c := accepting()
	cfg := short.config(c)
	cfg.Concurrency = 50
	cfg.BatchSize = 1000
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	cfg.RateLimits = []notifyq.RateLimit{{Max: 10_000, Window: time.Hour}}
	// Claiming all jobs takes nearly half a second on any machine.
	b.exec(`create function @slow() returns trigger language plpgsql as $$begin perform pg_sleep(0.002); return new; end$$`)
	b.exec(`create trigger slow before update on @notification_queue for each row
		when (new.status = 1 and old.status = 0) execute function @slow()`)
	ids := b.scheduleMany(200)
	for range 2 {
		short.start(cfg)
	}
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
}
