package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// leftCap caps the count of remaining rows. An operator needs to know whether to repeat a call, which does not
	// justify scanning the whole dead-letter queue each time.
	leftCap = 100_000
	// leftPiece is the number of rows counted per statement, small enough to fit the role's statement_timeout.
	leftPiece = 5000
)

// countLeft counts in batches, each of which returns a count and its last ID. A failed batch counts as one row instead
// of returning an error, because rows may remain and the operation itself succeeded.
func countLeft(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, piece func(after uuid.UUID, limit int) (sql string, args []any)) (total int) {
	limit := leftPiece
	for total < leftCap {
		var n int
		var last pgtype.UUID
		sql, args := piece(after, min(limit, leftCap-total))
		err := pinnedRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return row.Scan(&n, &last) })
		})
		switch {
		case TookTooLong(err) && limit > 1:
			limit = max(1, limit/10)
			continue
		case err != nil:
			return total + 1
		}
		total += n
		if n < limit {
			return total
		}
		after = last.Bytes
	}
	return total
}
