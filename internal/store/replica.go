package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// Querying the WAL write position is an error on a standby.
const writtenSQL = `
select case when not pg_catalog.pg_is_in_recovery() then (pg_catalog.pg_current_wal_lsn() - '0/0'::pg_catalog.pg_lsn)::bigint end`

const replayedSQL = `
select case when pg_catalog.pg_is_in_recovery() then (pg_catalog.pg_last_wal_replay_lsn() - '0/0'::pg_catalog.pg_lsn)::bigint end,
       pg_catalog.pg_is_in_recovery(),
       (extract(epoch from pg_catalog.clock_timestamp() - pg_catalog.pg_last_xact_replay_timestamp()) * 1000000)::bigint`

// replayedElsewhereSQL supports standbys that do not replay WAL, such as Aurora replicas.
const replayedElsewhereSQL = `
select null::bigint, pg_catalog.pg_is_in_recovery(),
       (extract(epoch from pg_catalog.clock_timestamp() - pg_catalog.pg_last_xact_replay_timestamp()) * 1000000)::bigint`

// Written returns the server's WAL write position, which is invalid on a standby.
func Written(ctx context.Context, q Querier) (lsn pgtype.Int8, err error) {
	err = q.QueryRow(ctx, writtenSQL).Scan(&lsn)
	return lsn, err
}

// Replayed is a standby's replay progress. LSN is invalid if the server does not report it.
type Replayed struct {
	Standby bool
	LSN     pgtype.Int8
	// Since is the age of the last replayed commit, or 0 if unknown. It depends on both servers' clocks.
	Since time.Duration
}

// ReplayedBy returns a server's replay progress.
func ReplayedBy(ctx context.Context, q Querier) (r Replayed, err error) {
	var since pgtype.Int8
	for _, sql := range []string{replayedSQL, replayedElsewhereSQL} {
		if err = q.QueryRow(ctx, sql).Scan(&r.LSN, &r.Standby, &since); Code(err) == "" {
			break
		}
	}
	r.Since = time.Duration(since.Int64) * time.Microsecond
	return r, err
}
