package store

import (
	"context"

	"github.com/jackc/pgx/v5/pgtype"
)

// Reasons are not indexed, so an erasure reads all of them. That cannot be split to fit the role's statement_timeout.
var beforeScrubSQL = register(`select {no_hurry}`, "{no_hurry}", noHurrySQL)

var recordErasureSQL = register(`select @record_erasure($1::text[], $2::text, $3::text, $4::text, $5::integer)`)

var scrubRedrivesSQL = register(`
update @redrives r
   set reason = regexp_replace(r.reason, $1, '[erased]', 'gi'), changed_for = regexp_replace(r.changed_for, $1, '[erased]', 'gi'),
       error_contains = regexp_replace(r.error_contains, $1, '[erased]', 'gi')
 where ($2::text is null or r.tenant = $2) and (r.reason ~* $1 or r.changed_for ~* $1 or r.error_contains ~* $1)`)

var scrubCancelledSQL = register(`
update @notification_outcomes o set reason = regexp_replace(o.reason, $1, '[erased]', 'gi')
 where o.status = {cancelled} and ($2::text is null or o.tenant is not distinct from $2) and o.reason <> 'erased' and o.reason ~* $1`)

// beginScrubStep lifts the statement timeout. On Citus it commits first, because record_erasure runs as its owner, and two
// roles cannot write to a node in one transaction.
func (s *Store) beginScrubStep(ctx context.Context, q Querier) error {
	if s.citusTexts.Load() != nil {
		if _, err := q.Exec(ctx, `commit and chain`); err != nil {
			return err
		}
	}
	_, err := q.Exec(ctx, s.sql(beforeScrubSQL))
	return err
}

// RecordErasure writes the audit record of an erasure, and removes the spellings from all reasons of one tenant or all.
// q must be a transaction from InTx.
func (s *Store) RecordErasure(ctx context.Context, q Querier, spellings []string, tenant *string, by By, erased int) error {
	if err := s.beginScrubStep(ctx, q); err != nil {
		return err
	}
	var pattern pgtype.Text
	err := q.QueryRow(ctx, s.sql(recordErasureSQL), spellings, tenant, by.Actor, by.Reason, erased).Scan(&pattern)
	if err != nil || !pattern.Valid {
		return err
	}
	if err := s.beginScrubStep(ctx, q); err != nil {
		return err
	}
	if _, err := q.Exec(ctx, s.sql(scrubRedrivesSQL), pattern, tenant); err != nil {
		return err
	}
	_, err = q.Exec(ctx, s.sql(scrubCancelledSQL), pattern, tenant)
	return err
}
