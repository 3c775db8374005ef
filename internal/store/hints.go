package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Hints controls the ctid fast path. It is faster on PostgreSQL's own storage, but incorrect on compatible engines
// whose ctid is missing or constant. Every statement also works without it.
type Hints int32

// The values of Hints.
const (
	HintsAuto Hints = iota // the first claim detects the engine
	HintsOn
	HintsOff
)

// engineSQL returns the name of the engine, unless it is plain PostgreSQL.
var engineSQL = register(`
select case when ` + isCitusSQL + ` then 'citus'
            when version() like '%-YB-%' then 'yugabytedb'
            else coalesce((select a.amname::text from pg_class c join pg_am a on a.oid = c.relam
                            where c.oid = to_regclass('@notification_queue') and a.amname <> 'heap'), '') end`)

// SetHints overrides engine detection.
func (s *Store) SetHints(h Hints) { s.hints.Store(int32(h)) }

// Engine returns the database engine's name, or "" for PostgreSQL. The result selects the ctid fast path unless
// SetHints has overridden it.
func (s *Store) Engine(ctx context.Context, pool *pgxpool.Pool) (name string, err error) {
	err = query(ctx, pool, s.sql(engineSQL), nil, func(rows pgx.Rows) (err error) {
		name, err = pgx.CollectExactlyOneRow(rows, pgx.RowTo[string])
		return err
	})
	if err != nil {
		return "", err
	}
	found := HintsOn
	if name != "" {
		found = HintsOff
	}
	s.hints.CompareAndSwap(int32(HintsAuto), int32(found))
	return name, nil
}

// claimText returns the claim statement that suits the server.
func (s *Store) claimText(ctx context.Context, pool *pgxpool.Pool, flows bool) (string, error) {
	if Hints(s.hints.Load()) == HintsAuto {
		if _, err := s.Engine(ctx, pool); err != nil {
			return "", err
		}
	}
	byLocation, byID := claimSQL, claimByIDSQL
	if flows {
		byLocation, byID = claimFlowsSQL, claimFlowsByIDSQL
	}
	if Hints(s.hints.Load()) == HintsOff {
		return s.sql(byID), nil
	}
	return s.sql(byLocation), nil
}
