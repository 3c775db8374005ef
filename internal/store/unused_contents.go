package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Unused contents are locked by one statement, and checked again and deleted by the next. The second snapshot includes
// every job whose transaction held a lock on the content; see shareContentsSQL.
const unusedSQL = `not exists (
    select from @notifications n where n.on_ambiguous >= {packed} and (n.payload -> 'contents')::jsonb ? c.hash offset 0)`

// bitmapsSQL overrides pinSQL, because a GIN index supports only bitmap scans.
const bitmapsSQL = `select set_config('enable_bitmapscan', $1, true)`

var (
	lockUnusedSQL = register(`
select c.id from @contents c
 where c.hash = any($1::text[]) and ($2::boolean or c.keep_until is null or c.keep_until < statement_timestamp()) and ` + unusedSQL + `
   for update of c skip locked`)
	deleteUnusedSQL = register(`delete from @contents c where c.id = any($1::uuid[]) and ` + unusedSQL)
)

// deleteUnused deletes the given contents if no job uses them. Only erasure deletes recent uploads.
func (s *Store) deleteUnused(ctx context.Context, tx Querier, hashes []string, erasing bool) (deleted int, err error) {
	if len(hashes) == 0 {
		return 0, nil
	}
	if _, err := tx.Exec(ctx, bitmapsSQL, "on"); err != nil {
		return 0, err
	}
	ids, err := collect(ctx, tx, s.sql(lockUnusedSQL), []any{distinct(hashes), erasing}, pgx.RowTo[uuid.UUID])
	if err != nil {
		return 0, err
	}
	tag, err := tx.Exec(ctx, s.sql(deleteUnusedSQL), uuids(ids))
	if err != nil {
		return 0, err
	}
	_, err = tx.Exec(ctx, bitmapsSQL, "off")
	return int(tag.RowsAffected()), err
}

// '+ 0' rules out a scan of the whole partial index.
var contentsOfSQL = register(`
select json_array_elements_text(n.payload -> 'contents') from @notifications n
 where n.id = any($1::uuid[]) and n.on_ambiguous + 0 >= {packed}`)

// contentsOf returns the hashes of the contents that jobs use.
func (s *Store) contentsOf(ctx context.Context, q Querier, jobs []pgtype.UUID) ([]string, error) {
	return collect(ctx, q, s.sql(contentsOfSQL), []any{jobs}, pgx.RowTo[string])
}

var scanContentsSQL = register(`select c.id, c.hash, octet_length(c.data) from @contents c where c.id > $1 order by c.id limit $2`)

// maxPrunedBytes bounds the work of one transaction.
const maxPrunedBytes = 256 << 20

// PruneContents scans up to limit contents after the given ID and deletes the unused ones. Contents have no retention
// period of their own. Read equals limit if the scan is incomplete.
func (s *Store) PruneContents(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, _ time.Duration, limit int) (done Pruned, err error) {
	var hashes []string
	total := 0
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(scanContentsSQL), []any{pgUUID(after), limit}, func(row pgx.CollectableRow) error {
			if total >= maxPrunedBytes {
				done.Read = limit
				return nil
			}
			var hash string
			var size int
			err := row.Scan((*[16]byte)(&done.Last), &hash, &size)
			hashes, total, done.Read = append(hashes, hash), total+size, done.Read+1
			return err
		})
	})
	if err != nil || len(hashes) == 0 {
		return done, err
	}
	err = InTx(ctx, pool, func(tx Querier) (err error) {
		done.Deleted, err = s.deleteUnused(ctx, tx, hashes, false)
		return err
	})
	return done, err
}
