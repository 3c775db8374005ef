package store

import (
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// The correction of an endpoint's URL restarts its pending deliveries, except those in flight. Each of these is restarted when it
// fails at the old URL. Otherwise, it could wait for hours, or be parked.
var restartCorrectedSQL = register(`
with mine as materialized (
    select e.id from unnest($1::uuid[], $2::text[], $3::text[]) as f(id, endpoint, target)
     cross join lateral (select from @tenant_endpoints w where w.id = f.endpoint and w.target <> f.target offset 0) w
     cross join lateral (
         select e.id from @webhook_deliveries e
          where e.id = f.id and num_nonnulls(e.claim_token, e.published_at) = 0 for update skip locked) e
)` + replayMineSQL)

// queueRestartCorrected follows the statement that records the failures.
func (s *Store) queueRestartCorrected(b *pgx.Batch, failed []EventFailed) {
	if !s.usesDeliveries() {
		return
	}

	var ids []uuid.UUID
	var endpoints, targets []string
	for _, f := range failed {
		if f.Endpoint != "" { // a test has none
			ids = append(ids, f.ID)
			endpoints = append(endpoints, f.Endpoint)
			targets = append(targets, f.Target)
		}
	}
	if len(ids) > 0 {
		b.Queue(s.sql(restartCorrectedSQL), uuids(ids), endpoints, targets)
	}
}
