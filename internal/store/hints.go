package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Hints says whether claims tell where their rows stand, and find them again so. That is quicker where PostgreSQL keeps the rows
// itself, and wrong where an engine that speaks its language has no ctid, or the same for all. Every statement is right without.
type Hints int32

// The values of Hints.
const (
	HintsAuto Hints = iota // the first claim asks what the server is
	HintsOn
	HintsOff
)

// engineSQL names what keeps the rows, if that isn't PostgreSQL itself.
var engineSQL = register(`
select case when ` + isCitusSQL + ` then 'citus'
            when version() like '%-YB-%' then 'yugabytedb'
            else coalesce((select a.amname::text from pg_class c join pg_am a on a.oid = c.relam
                            where c.oid = to_regclass('@notification_queue') and a.amname <> 'heap'), '') end`)

// isCitusSQL costs less than a look at pg_extension, so that every transaction can ask.
const isCitusSQL = `current_setting('citus.version', true) is not null`

// SetHints decides for the server.
func (s *Store) SetHints(h Hints) { s.hints.Store(int32(h)) }

// Engine asks what keeps the rows: "" for PostgreSQL itself. Claims follow the answer, unless SetHints has decided.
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
