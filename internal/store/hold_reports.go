package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// HoldRow is a live [Hold] as reports show it, with times from the database's clock.
type HoldRow struct {
	Scope
	Channel, Provider, Cause string
	Open, Wide, FailedOver   bool
	Job                      uuid.UUID
	Since, ProbeAt, RetryAt  time.Time
}

// maxHolds bounds the list of holds.
const maxHolds = 1000

const holdRowSQL = `h.channel, h.open, h.kind, h.tenant, h.destination, h.recipient, h.cause, h.wide, h.job_id,
       h.since, h.probe_at, greatest(h.probe_at, h.retry_at), h.provider, h.failed_over`

var (
	// The table is small, because each worker restricts a bounded number of scopes.
	holdsSQL = register(`
select ` + holdRowSQL + `
  from @holds h
 where h.channel >= '' and ` + holdIsLiveSQL + `
 order by h.kind desc, h.open desc, h.since, h.channel, h.tenant, h.destination
 limit $1`)
	holdsOnSQL = register(`
select h.*
  from unnest($2::smallint[], $3::text[], $4::text[], $5::bigint[]) as s(kind, tenant, destination, recipient)
 cross join (values (true), (false)) as o(open)
 cross join lateral (
     select ` + holdRowSQL + ` from @holds h
      where h.channel = $1 and h.open = o.open and h.kind = s.kind and h.tenant = s.tenant and h.destination = s.destination
        and h.recipient = s.recipient and ` + holdIsLiveSQL + ` offset 0) h`)
)

// Holds returns up to 1,000 live holds, widest first.
func (s *Store) Holds(ctx context.Context, pool *pgxpool.Pool) ([]HoldRow, error) {
	return readHolds(ctx, pool, s.sql(holdsSQL), maxHolds)
}

// HoldsOn returns a channel's live holds on the given scopes, in no particular order.
func (s *Store) HoldsOn(ctx context.Context, pool *pgxpool.Pool, channel string, scopes []Scope) ([]HoldRow, error) {
	return readHolds(ctx, pool, s.sql(holdsOnSQL), channel,
		column(scopes, func(s *Scope) pgtype.Int2 { return int2(int16(s.Kind)) }),
		column(scopes, func(s *Scope) pgtype.Text { return text(s.Tenant) }),
		column(scopes, func(s *Scope) pgtype.Text { return text(s.Destination) }),
		column(scopes, func(s *Scope) pgtype.Int8 { return int8(s.Recipient) }))
}

func readHolds(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) (holds []HoldRow, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, sql, args, func(row pgx.CollectableRow) error {
			var h HoldRow
			err := row.Scan(&h.Channel, &h.Open, &h.Kind, &h.Tenant, &h.Destination, &h.Recipient, &h.Cause, &h.Wide,
				(*[16]byte)(&h.Job), moment{&h.Since}, moment{&h.ProbeAt}, moment{&h.RetryAt}, &h.Provider, &h.FailedOver)
			holds = append(holds, h)
			return err
		})
	})
	return holds, err
}
