package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// searchPiece is the number of index entries scanned per statement.
const searchPiece = 5000

// search scans an index after an ID and returns up to limit matching jobs. Most entries may not match, so it scans in
// batches that fit the role's statement_timeout. Each batch returns its entry count, its last entry and its matches.
func search(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int, piece func(after uuid.UUID, entries int) (sql string, args []any),
) (found []uuid.UUID, err error) {
	for entries := searchPiece; len(found) < limit; {
		var n int
		var last pgtype.UUID
		var more []pgtype.UUID
		sql, args := piece(after, entries)
		err := pinnedRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return row.Scan(&n, &last, &more) })
		})
		switch {
		case TookTooLong(err) && entries > 1 && ctx.Err() == nil:
			entries = max(1, entries/10)
			continue
		case err != nil:
			return nil, err
		}
		for _, id := range more {
			found = append(found, id.Bytes)
		}
		if n < entries {
			break
		}
		after = last.Bytes
	}
	return found[:min(limit, len(found))], nil
}
