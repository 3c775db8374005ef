package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Each worker reserves at most a second ahead, so a next_start far in the future means that the clock was set back. The
// gap is added in an explicit time zone, because Citus allows only immutable functions in ON CONFLICT DO UPDATE.
var reserveStartsSQL = register(`
with reserved as (
    insert into @channel_states as c (channel, next_start) values ($1, statement_timestamp() + $2::bigint * interval '1 microsecond')
    on conflict (channel) do update
       set next_start = case when c.next_start - excluded.next_start > interval '10 minutes' then excluded.next_start
                             else greatest(excluded.next_start,
                                           (c.next_start at time zone 'UTC' + $2::bigint * interval '1 microsecond') at time zone 'UTC') end
     where c.next_start is null or c.next_start - excluded.next_start
           not between ($3::bigint - $2::bigint) * interval '1 microsecond' and interval '10 minutes'
    returning c.next_start
)
select (extract(epoch from r.next_start - statement_timestamp()) * 1000000)::bigint - $2 from reserved r`)

// ReserveStarts reserves the next n starts of a channel whose rate all workers share, gap apart, and returns the time until
// the first. It reserves nothing if that would be longer than within.
func (s *Store) ReserveStarts(
	ctx context.Context, pool *pgxpool.Pool, channel string, n int, gap, within time.Duration,
) (first time.Duration, ok bool, err error) {
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(reserveStartsSQL), []any{channel, micros(time.Duration(n) * gap), micros(within)}, func(row pgx.CollectableRow) error {
			var in int64
			err := row.Scan(&in)
			first, ok = max(0, span(in)), true
			return err
		})
	})
	return first, ok, err
}
