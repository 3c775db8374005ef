package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// It matches no row, but takes the table locks of an insert.
var probeSQL = register(`
with queued as (update @notification_queue q set updated_at = q.updated_at where q.id = $1::uuid)
update @notifications n set erased_at = n.erased_at where n.id = $1::uuid`)

// Probe changes nothing, but waits for what storing a job waits for: a connection, the tables' locks and a durable commit.
func (s *Store) Probe(ctx context.Context, pool *pgxpool.Pool) error {
	return pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(probeSQL), pgUUID(uuid.Nil))
		b.Queue(`select ` + durabilityWriteSQL)
	})
}
