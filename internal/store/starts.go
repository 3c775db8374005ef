package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Each worker reserves at most a second ahead, so a next_start far in the future means that the clock was set back. The
// gap is added in an explicit time zone, because Citus allows only immutable functions in ON CONFLICT DO UPDATE.
const reserveStartsTemplate = `
with reserved as (
    insert into {table} as c ({key}, next_start) values ({values}, statement_timestamp() + $2::bigint * interval '1 microsecond')
    on conflict ({key}) do update
       set next_start = case when c.next_start - excluded.next_start > interval '10 minutes' then excluded.next_start
                             else greatest(excluded.next_start,
                                           (c.next_start at time zone 'UTC' + $2::bigint * interval '1 microsecond') at time zone 'UTC') end
     where c.next_start is null or c.next_start - excluded.next_start
           not between ($3::bigint - $2::bigint) * interval '1 microsecond' and interval '10 minutes'
    returning c.next_start
)
select (extract(epoch from r.next_start - statement_timestamp()) * 1000000)::bigint - $2 from reserved r`

var (
	reserveStartsSQL         = register(reserveStartsTemplate, "{table}", `@channel_states`, "{key}", `channel`, "{values}", `$1`)
	reserveProviderStartsSQL = register(reserveStartsTemplate, "{table}", `@provider_rates`, "{key}", `channel, provider`, "{values}", `$1, $4`)
)

// Starts asks for N starts, Gap apart, of a rate that all workers share. The first must be at most Within from now.
type Starts struct {
	Channel     string
	Provider    string // empty for the channel's own rate
	N           int
	Gap, Within time.Duration
}

// ReserveStarts reserves all the starts or none, and returns the time until the first.
func (s *Store) ReserveStarts(ctx context.Context, pool *pgxpool.Pool, want Starts) (first time.Duration, ok bool, err error) {
	sql, args := s.sql(reserveStartsSQL), []any{want.Channel, micros(time.Duration(want.N) * want.Gap), micros(want.Within)}
	if want.Provider != "" {
		sql, args = s.sql(reserveProviderStartsSQL), append(args, want.Provider)
	}
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		each(b, sql, args, func(row pgx.CollectableRow) error {
			var in int64
			err := row.Scan(&in)
			first, ok = max(0, span(in)), true
			return err
		})
	})
	return first, ok, err
}
