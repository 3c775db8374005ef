package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ChannelRow is the state of a channel.
type ChannelRow struct {
	Name               string
	PausedAt           time.Time // zero if not paused
	PausedBy           By
	DoubtedAt, ProbeAt time.Time // when the circuit opened, and the time of the next probe
	Due                int       // jobs, up to AheadCap+1
	Lag                time.Duration
	Limited            int // rate-limited jobs among the next limitedCap of each priority
	Reports            ReportRates
}

// limitedCap limits reservation lookups. Rate-limited jobs have no index, because it would slow every admission. With a
// million scheduled jobs, 3,000 lookups for each of three channels took 100 ms.
const limitedCap = 300

// Lists channels that were paused, have workers or have unfinished jobs. The last group costs one index lookup per
// channel.
var channelStatesSQL = register(`
with recursive live(channel) as (
    (select q.channel from @notification_queue q where q.status = {pending} order by q.channel limit 1)
    union all
    select (select q.channel from @notification_queue q where q.status = {pending} and q.channel > l.channel order by q.channel limit 1)
      from live l where l.channel is not null
), names as (
    select l.channel from live l where l.channel is not null
    union select c.channel from @channel_states c
    union select unnest(w.channels) from @workers w where w.gone_at is null
)
select n.channel, c.paused_at, coalesce(p.actor, ''), coalesce(p.reason, ''), c.doubted_at, c.probe_at, least(coalesce(d.due, 0), $1),
       coalesce(case when isfinite(d.oldest) then (extract(epoch from statement_timestamp() - d.oldest) * 1000000)::bigint end, 0),
       (select count(*)
          from (values ({high}::smallint), ({normal}::smallint), ({low}::smallint)) as of(priority)
         cross join lateral (
             select q.id from @notification_queue q
              where q.status = {pending} and q.channel = n.channel and q.priority = of.priority and q.next_attempt_at > statement_timestamp()
              order by q.next_attempt_at limit $2) q
          join @rate_limit_reservations r on r.job_id = any(array[q.id]) and r.booked)
  from names n
  left join @channel_states c on c.channel = n.channel
  left join lateral (select o.actor, o.reason from @operations o
                      where o.channel = n.channel and o.what = 'pause' order by o.at desc limit 1) p on c.paused_at is not null
  left join lateral (
      select sum(x.due) as due, min(x.oldest) as oldest
        from (values ({high}::smallint), ({normal}::smallint), ({low}::smallint)) as of(priority)
       cross join lateral (
           select count(*) as due, min(q.next_attempt_at) filter (where q.next_attempt_at > '-infinity') as oldest
             from (select q.next_attempt_at from @notification_queue q
                    where q.status = {pending} and q.channel = n.channel and q.priority = of.priority
                      and q.next_attempt_at <= statement_timestamp()
                    order by q.next_attempt_at limit $1) q) x) d on true
 order by n.channel
 limit 1000`)

// ChannelStates returns all known channels.
func (s *Store) ChannelStates(ctx context.Context, pool *pgxpool.Pool) (known []ChannelRow, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(channelStatesSQL), []any{AheadCap + 1, limitedCap}, func(row pgx.CollectableRow) error {
			var c ChannelRow
			var lag int64
			err := row.Scan(&c.Name, moment{&c.PausedAt}, &c.PausedBy.Actor, &c.PausedBy.Reason, moment{&c.DoubtedAt}, moment{&c.ProbeAt}, &c.Due, &lag, &c.Limited)
			c.Lag = span(lag)
			known = append(known, c)
			return err
		})
		s.queueReportRates(b, &known)
	})
	return known, err
}
