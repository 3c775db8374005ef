package store

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// ReportCounts counts a channel's delivery reports.
type ReportCounts struct {
	Channel                        string
	Delivered, Bounced, Complained int
	Expected                       bool // retries on the channel wait for reports
}

const (
	thisHourSQL       = `(extract(epoch from statement_timestamp())::bigint / 3600)::integer`
	reportCountShards = 4
)

var reportCountColumns = columns[ReportCounts]{
	{"channel", "text", of(func(c *ReportCounts) pgtype.Text { return text(c.Channel) })},
	{"expected", "boolean", of(func(c *ReportCounts) pgtype.Bool { return boolean(c.Expected) })},
	{"delivered", "integer", of(func(c *ReportCounts) pgtype.Int4 { return int4(c.Delivered) })},
	{"bounced", "integer", of(func(c *ReportCounts) pgtype.Int4 { return int4(c.Bounced) })},
	{"complained", "integer", of(func(c *ReportCounts) pgtype.Int4 { return int4(c.Complained) })},
}

var countReportsSQL = register(`
insert into @report_counts as c (hour, shard, {columns}) select `+thisHourSQL+`, $1::smallint, {unnested}
on conflict (channel, hour, shard) do update
   set expected = c.expected or excluded.expected, delivered = c.delivered + excluded.delivered,
       bounced = c.bounced + excluded.bounced, complained = c.complained + excluded.complained`, reportCountColumns.parts(2)...)

// CountReports adds to this hour's counts. Channels must be distinct. The rows are shared, so call it last in a transaction.
func (s *Store) CountReports(ctx context.Context, tx Querier, counts []ReportCounts) error {
	if len(counts) == 0 {
		return nil
	}
	slices.SortFunc(counts, func(a, b ReportCounts) int { return cmp.Compare(a.Channel, b.Channel) })
	_, err := tx.Exec(ctx, s.sql(countReportsSQL), reportCountColumns.args(counts, rand.IntN(reportCountShards))...)
	return err
}

var reportsActiveSQL = register(`
select statement_timestamp(), exists (select from @report_counts c where c.hour >= ` + thisHourSQL + ` - 1)`)

// ReportRates holds a channel's counts for the last 24 whole hours and the current one.
type ReportRates struct {
	Sent, Bounced, Complained int
}

// The workers' counts lag and omit copies, and not every source reports deliveries, so the larger total is used.
var reportRatesSQL = register(`
select c.channel, greatest(c.reported, c.complained, (
           select sum(m.count) from @outcome_minutes m
            where m.minute >= to_timestamp((` + thisHourSQL + ` - 24) * 3600.0) and m.channel = c.channel and m.outcome = {sent}
       ))::bigint, c.bounced::bigint, c.complained::bigint
  from (select c.channel, sum(c.delivered + c.bounced) as reported, sum(c.bounced) as bounced, sum(c.complained) as complained
          from @report_counts c where c.hour >= ` + thisHourSQL + ` - 24 group by c.channel limit 1000) c
 where c.reported + c.complained > 0`)

// queueReportRates adds the rates to channels, which are sorted by name.
func (s *Store) queueReportRates(b *pgx.Batch, channels *[]ChannelRow) {
	each(b, s.sql(reportRatesSQL), nil, func(row pgx.CollectableRow) error {
		var name string
		var rates ReportRates
		err := row.Scan(&name, &rates.Sent, &rates.Bounced, &rates.Complained)
		i, found := slices.BinarySearchFunc(*channels, name, func(c ChannelRow, name string) int { return cmp.Compare(c.Name, name) })
		if !found {
			*channels = slices.Insert(*channels, i, ChannelRow{Name: name})
		}
		(*channels)[i].Reports = rates
		return err
	})
}
