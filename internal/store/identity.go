package store

// This file tells one database from another, even if one is a copy of the other.

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// OIDs identify a database and its schema. A dump or a template copy usually changes them, but a failover or pg_upgrade does not.
type OIDs struct {
	Database int64
	Table    int64 // of notifications
}

// Identity is what tokens and portal links are bound to.
type Identity struct {
	OIDs

	// Salt is empty unless the database is a copy with the OIDs of its original.
	Salt string `json:",omitempty"`
}

// This names no table of the schema, because Citus would then run it on a node, whose OIDs differ.
var liveOIDsSQL = register(`
select d.oid::bigint, '@notifications'::regclass::oid::bigint from pg_catalog.pg_database d where d.datname = pg_catalog.current_database()`)

func (s *Store) liveOIDs(ctx context.Context, q Querier) (live OIDs, err error) {
	err = q.QueryRow(ctx, s.sql(liveOIDsSQL)).Scan(&live.Database, &live.Table)
	return live, err
}

func (s *Store) queueLiveOIDs(b *pgx.Batch, live *OIDs) {
	b.Queue(s.sql(liveOIDsSQL)).QueryRow(scanInto(&live.Database, &live.Table))
}

// marksSQL reads a table of one row. The order keeps forced plans from adding the cost of a sequential scan.
const marksSQL = `(select m.database_oid, m.table_oid, m.salt, coalesce(m.xid <> m.xmin::text::bigint, false) as copied
          from @database_marks m order by m.xid offset 0)`

// A copy needs its own keys even before it is recorded.
var saltsSQL = register(`
select m.database_oid, m.table_oid, case when m.copied then 'unrecorded' else coalesce(m.salt::text, '') end from ` + marksSQL + ` m`)

// collectSalt needs the OIDs to be set.
func (id *Identity) collectSalt(rows pgx.Rows) error {
	var marked OIDs
	var salt string
	_, err := pgx.ForEachRow(rows, []any{&marked.Database, &marked.Table, &salt}, func() error {
		if marked == id.OIDs {
			id.Salt += salt
		}
		return nil
	})
	return err
}

func (s *Store) queueIdentity(b *pgx.Batch, id *Identity) {
	s.queueLiveOIDs(b, &id.OIDs)
	b.Queue(s.sql(saltsSQL)).Query(id.collectSalt)
}

// QueryWithIdentity is like Query, and also returns the database's identity. With a pool, that takes no further round trip.
func (s *Store) QueryWithIdentity(ctx context.Context, q Querier, sql string, args []any, collect func(pgx.Rows) error) (id Identity, err error) {
	if pool, ok := q.(*pgxpool.Pool); ok {
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			s.queueIdentity(b, &id)
			b.Queue(sql, args...).Query(collect)
		})
		return id, err
	}

	id.OIDs, err = s.liveOIDs(ctx, q)
	if err != nil {
		return Identity{}, err
	}

	err = s.QueryAll(ctx, q, Stmt{SQL: s.sql(saltsSQL), Collect: id.collectSalt}, Stmt{SQL: sql, Args: args, Collect: collect})
	return id, err
}

var (
	// On Citus, moving a shard changes xmin.
	writeMarkSQL = register(`
with old as (
    delete from @database_marks m returning m.database_oid, m.table_oid, m.xid <> m.xmin::text::bigint as copied
)
insert into @database_marks (xid, database_oid, table_oid, salt)
select case when not ` + isCitusSQL + ` then pg_current_xact_id()::xid::text::bigint end, $1::bigint, $2::bigint,
       case when bool_or(old.copied) filter (where old.database_oid = $1::bigint and old.table_oid = $2::bigint) then gen_random_uuid() end
  from old`)

	// An extension or a proxy may run each statement in a subtransaction. The database would then always look like a copy.
	checkMarkSQL = register(`update @database_marks m set xid = null where m.xid <> m.xmin::text::bigint`)
)

// writeMark replaces all marks. The caller must have locked the origin in the transaction tx.
func (s *Store) writeMark(ctx context.Context, tx Querier, live OIDs) error {
	if _, err := tx.Exec(ctx, s.sql(writeMarkSQL), live.Database, live.Table); err != nil {
		return err
	}

	_, err := tx.Exec(ctx, s.sql(checkMarkSQL))
	return err
}
