package store

import (
	"context"
	"encoding/binary"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Day is a date in UTC, as the number of days since 1970-01-01. Unlike a date, it does not depend on the session's format.
type Day int32

const secondsPerDay = 24 * 60 * 60

// DayOf returns the day that contains t.
func DayOf(t time.Time) Day { return Day(t.Truncate(24*time.Hour).Unix() / secondsPerDay) }

// Start returns the midnight at which the day begins.
func (d Day) Start() time.Time { return time.Unix(int64(d)*secondsPerDay, 0).UTC() }

// FirstOfMonth returns the first day of d's month.
func (d Day) FirstOfMonth() Day { return d - Day(d.Start().Day()-1) }

// UsageFilter selects the usage that sorts after After, up to and including the day Last.
type UsageFilter struct {
	Tenant  *string // nil means all tenants
	Channel string
	After   notifyqtype.DailyUsage
	Last    Day
}

// One statement reads both tables, so it counts each job once even while the log is being moved.
const dailyUsageTemplate = `
select u.day - date 'epoch', u.tenant, u.channel, sum(u.sent)::bigint
  from ((select u.day, u.tenant, u.channel, u.sent from @tenant_usage u where {filter} order by u.day, u.tenant, u.channel limit $7)
        union all
        select u.day, u.tenant, u.channel, u.sent from @tenant_usage_log u where u.tenant > '' and {filter}) u
 group by u.day, u.tenant, u.channel
 order by u.day, u.tenant, u.channel
 limit $7`

// A row that has only copies is not usage.
const usageFilterSQL = ` and u.sent > 0 and ($2::text = '' or u.channel = $2) and u.day between date 'epoch' + $3::int and date 'epoch' + $6::int
           and (u.day, u.tenant, u.channel) > (date 'epoch' + $3::int, $4::text, $5::text)`

var (
	dailyUsageSQL         = register(dailyUsageTemplate, "{filter}", `$1::text is null and isfinite(u.day)`+usageFilterSQL)
	dailyUsageOfTenantSQL = register(dailyUsageTemplate, "{filter}", `u.tenant = $1`+usageFilterSQL)
)

func (f *UsageFilter) args(limit int) []any {
	return []any{f.Tenant, f.Channel, int32(DayOf(f.After.Day)), f.After.Tenant, string(f.After.Channel), int32(f.Last), limit}
}

// DailyUsage returns up to limit rows, ordered by day, tenant and channel.
func (s *Store) DailyUsage(ctx context.Context, pool *pgxpool.Pool, f UsageFilter, limit int) ([]notifyqtype.DailyUsage, error) {
	st := dailyUsageSQL
	if f.Tenant != nil {
		st = dailyUsageOfTenantSQL
	}

	var found []notifyqtype.DailyUsage
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), f.args(limit)...).Query(collectInto(&found, scanDailyUsage))
	})
	return found, err
}

func scanDailyUsage(row pgx.CollectableRow) (notifyqtype.DailyUsage, error) {
	var usage notifyqtype.DailyUsage
	var day Day
	err := row.Scan(&day, &usage.Tenant, (*string)(&usage.Channel), &usage.Sent)
	usage.Day = day.Start()
	return usage, err
}

// An ID in the usage log begins with its time in milliseconds, so readers can skip the dead rows that an old snapshot keeps.
// Citus cannot compute that default, and gets random IDs.
func (s *Store) usageIsOrdered() bool { return s.detected.Load() && !s.onCitus() }

// firstUsageID returns the lowest ID of a time.
func firstUsageID(t time.Time) uuid.UUID {
	var id uuid.UUID
	binary.BigEndian.PutUint64(id[:], uint64(max(t.UnixMilli(), 0))<<16)
	return id
}

func usageTime(id uuid.UUID) time.Time {
	return time.UnixMilli(int64(binary.BigEndian.Uint64(id[:]) >> 16))
}

// Totals are locked in key order, so concurrent workers cannot deadlock.
var compactUsageSQL = register(`
with mine as materialized (
    select l.tenant, l.id from @tenant_usage_log l where (l.tenant, l.id) > ($2::text, $3::uuid) and l.id >= $4::uuid
     order by l.tenant, l.id limit $1 for update skip locked
), gone as (
    delete from @tenant_usage_log l using mine
     where l.tenant = any(array[mine.tenant]) and l.id = mine.id
    returning l.id, l.tenant, l.day, l.channel, l.sent, l.copies
), total as (
    insert into @tenant_usage as u (tenant, day, channel, sent, copies)
    select tenant, day, channel, sum(sent), sum(copies) from gone group by tenant, day, channel order by tenant, day, channel
    on conflict (tenant, day, channel) do update set sent = u.sent + excluded.sent, copies = u.copies + excluded.copies
)
select count(*), statement_timestamp(), coalesce(max((tenant || chr(1) || id::text) collate "C"), '') from gone`)

// fullCompactionEvery is how often a pass also moves the rows that committed too late for the previous ones.
const fullCompactionEvery = 5 * time.Minute

// UsageCompaction is the progress of one worker's passes over the usage log. The zero value starts with a full pass.
type UsageCompaction struct {
	// The times are by the database's clock.
	since  time.Time // the current pass skips older rows; zero in a full pass
	began  time.Time // of the current pass
	fullAt time.Time // when the last full pass ended

	// The last row that the current pass has moved.
	tenant string
	id     uuid.UUID
}

// CompactUsage moves up to limit rows of the usage log into the daily totals. A crash undoes all of the move or none.
func (s *Store) CompactUsage(ctx context.Context, pool *pgxpool.Pool, progress *UsageCompaction, limit int) (moved int, err error) {
	var now time.Time
	var last string
	err = poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(compactUsageSQL), limit, progress.tenant, pgUUID(progress.id), pgUUID(firstUsageID(progress.since))).
			QueryRow(scanInto(&moved, &now, &last))
	})
	if err != nil {
		*progress = UsageCompaction{}
		return 0, err
	}

	if progress.began.IsZero() {
		progress.began = now
	}

	// The batch is full, so the pass continues after its last row.
	if moved == limit {
		tenant, id, _ := strings.Cut(last, "\x01")
		progress.tenant = tenant
		progress.id, err = uuid.Parse(id)
		return moved, err
	}

	if progress.since.IsZero() {
		progress.fullAt = now
	}

	// The pass is complete. The next one skips the rows from before this one began, unless a full pass is due.
	next := UsageCompaction{fullAt: progress.fullAt}
	if s.usageIsOrdered() && now.Sub(progress.fullAt).Abs() < fullCompactionEvery {
		next.since = progress.began.Add(-usageMargin)
	}

	*progress = next
	return moved, nil
}
