package store

import (
	"context"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Partition is a part of one channel and priority that a claim can reach directly, however many jobs are ahead of it: a
// tenant's jobs, or those of them that workers have moved to a subqueue.
type Partition struct {
	Tenant   string
	Subqueue string
}

// partitionKey returns the first column of notification_queue_flow for the given SQL expressions.
func partitionKey(channel, priority, tenant, subqueue string) string {
	return "(" + channel + " || chr(" + priority + ") || " + tenant + " || chr(1) || " + subqueue + ")"
}

// partitionOf returns the partitionKey of a row.
func partitionOf(row string) string {
	return partitionKey(row+".channel", row+".priority", row+".tenant", row+".subqueue")
}

// inPartition matches the pending rows q of one partition, using notification_queue_flow.
func inPartition(key string) string {
	return "q.locked_at is null and " + partitionOf("q") + " = " + key
}

// DuePartition is a partition with due jobs.
type DuePartition struct {
	Partition
	Newest time.Time // due time of its newest due job
}

// PartitionScan lists partitions with due jobs.
type PartitionScan struct {
	Partitions []DuePartition
	Next       *Partition // where to continue; nil if the list is complete
}

const (
	// scannedJobs is how many due jobs are read directly. That finds every partition of a short queue without visiting the
	// tenants that only have jobs for later.
	scannedJobs = 50
	// pagesPerScannedJob raises scannedJobs if the skip scan is expensive: by one job for so many of its pages.
	pagesPerScannedJob = 8
	// maxScannedPartitions bounds one statement. Each partition costs one or two index descents.
	maxScannedPartitions = 20_000
)

// The skip scan runs backwards because the front of a partition holds the dead entries of everything claimed so far. The last
// column counts its idle keys; see skip_scans.go.
var scanPartitionsSQL = register(`
with recursive newest as materialized (
    select q.tenant, q.subqueue, q.next_attempt_at
      from @notification_queue q
     where q.status = {pending} and q.channel = $1 and q.priority = $2 and q.next_attempt_at between $7 and statement_timestamp()
       and not `+pausedSQL("$1::text")+`
     order by q.next_attempt_at desc
     limit $3::int
), walk(tenant, subqueue, last_at, step) as (
    select $4::text collate "C", $5::text collate "C", null::timestamptz, 0 where (select count(*) from newest) = $3::int
    union all
    select f.tenant, f.subqueue, f.next_attempt_at, w.step + 1
      from walk w
     cross join lateral (
         select q.tenant, q.subqueue, q.next_attempt_at
           from @notification_queue q
          where q.locked_at is null and {key} < {walked} and {key} > $1 || chr($2)
            and q.next_attempt_at between $7 and `+skipScanEndSQL("$8")+`
          order by {key} desc, q.next_attempt_at desc
          limit 1) f
     where w.step < $6::int
)
select n.tenant, n.subqueue, max(n.next_attempt_at), false,
       (select count(*) filter (where w.last_at > statement_timestamp()) from walk w having count(*) > 0 and not $8::boolean)
  from newest n group by n.tenant, n.subqueue
union all
select f.tenant, f.subqueue, f.newest, f.step = $6::int, null
  from (select w.tenant, w.subqueue, w.step,
               case when w.last_at <= statement_timestamp() then w.last_at
                    else (select q.next_attempt_at from @notification_queue q
                           where q.locked_at is null and {key} = {walked} and q.next_attempt_at between $7 and statement_timestamp()
                           order by q.next_attempt_at desc limit 1) end as newest
          from walk w where w.step > 0 offset 0) f
 where f.newest is not null or f.step = $6::int`, "{key}", partitionOf("q"), "{walked}", partitionKey("$1", "$2", "w.tenant", "w.subqueue"))

// afterAllPartitions sorts after every valid tenant.
var afterAllPartitions = Partition{Tenant: strings.Repeat(string(utf8.MaxRune), 17)}

// ScanPartitions finds the partitions of a channel and priority that have due jobs, ignoring those before lower bound. from is
// nil or an earlier PartitionScan.Next. A partition may be listed twice, and a paused channel has none.
func (s *Store) ScanPartitions(
	ctx context.Context, pool *pgxpool.Pool, channel string, priority int16, lowerBound time.Time, from *Partition,
) (PartitionScan, error) {
	scan := skipScan{index: "notification_queue_flow", channel: channel, priority: priority}
	plan, err := s.planSkipScan(ctx, pool, scan)
	if err != nil {
		return PartitionScan{}, err
	}

	args := scanPartitionsArgs(scan, plan, lowerBound, from)
	var found PartitionScan
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(scanPartitionsSQL), args, func(row pgx.CollectableRow) error {
			var partition DuePartition
			var last bool
			var idle pgtype.Int8
			if err := row.Scan(&partition.Tenant, &partition.Subqueue, timeScanner{&partition.Newest}, &last, &idle); err != nil {
				return err
			}

			if from == nil { // a later page has only the remaining keys
				s.idleKeys.set(scan, idle, time.Now())
			}
			if last {
				found.Next = &partition.Partition
			}
			if !partition.Newest.IsZero() {
				found.Partitions = append(found.Partitions, partition)
			}
			return nil
		})
	})
	return found, err
}

func scanPartitionsArgs(scan skipScan, plan skipPlan, lowerBound time.Time, from *Partition) []any {
	if from == nil {
		from = &afterAllPartitions
	}

	jobs := scannedJobs + plan.pages/pagesPerScannedJob
	return []any{scan.channel, scan.priority, jobs, from.Tenant, from.Subqueue, maxScannedPartitions, cursorTime(Cursor{At: lowerBound}), plan.filters}
}

// Oldest is a time before which a channel and priority has no job that a claim could take.
type Oldest struct {
	Channel  string
	Priority int16
	At       time.Time
}

var oldestDueSQL = register(`
select c.channel, p.priority, coalesce((
           select q.next_attempt_at from @notification_queue q
            where q.status = {pending} and q.channel = c.channel and q.priority = p.priority
              and q.next_attempt_at < statement_timestamp() - $2::bigint * interval '1 microsecond'
              and q.attempt_count < q.max_attempts and (q.expires_at is null or q.expires_at > statement_timestamp())
            order by q.next_attempt_at limit 1), statement_timestamp() - $2::bigint * interval '1 microsecond')
  from unnest($1::text[]) as c(channel) cross join unnest(array[{low}, {normal}, {high}]::smallint[]) as p(priority)`)

// OldestDue returns the due time of the oldest due job of each channel and priority, or margin ago if that is earlier. It reads
// the dead index entries before those jobs, so that claims and partition scans need not. took is measured on the server, so
// that a slow network does not look like dead entries.
func (s *Store) OldestDue(
	ctx context.Context, pool *pgxpool.Pool, channels []string, margin time.Duration,
) (all []Oldest, took time.Duration, err error) {
	var began, ended time.Time
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(clockTimeSQL).QueryRow(scanInto(timeScanner{&began}))
		queueForEachRow(b, s.sql(oldestDueSQL), []any{channels, micros(margin)}, func(row pgx.CollectableRow) error {
			var o Oldest
			if err := row.Scan(&o.Channel, &o.Priority, timeScanner{&o.At}); err != nil {
				return err
			}

			all = append(all, o)
			return nil
		})
		b.Queue(clockTimeSQL).QueryRow(scanInto(timeScanner{&ended}))
	})
	if err != nil {
		return nil, 0, err
	}

	return all, ended.Sub(began), nil
}

// Candidate is a due job that could probe an open circuit.
type Candidate struct {
	Partition
	Cursor
	Priority  int16
	Recipient string
	Tried     bool
}

// Range returns the range that claims c.
func (c Candidate) Range() Range {
	return Range{Priority: c.Priority, Partition: &c.Partition, Low: c.Before(), Limit: 1}
}

// The newest end reads past dangling rows. No claim meets those of a held partition, so they could otherwise hide its jobs forever.
var candidatesSQL = register(`
select f.tenant, f.subqueue, f.priority, q.next_attempt_at, q.id, q.last_error is not null, n.recipient
  from unnest($2::smallint[], $3::text[], $4::text[], $5::int[]) as f(priority, tenant, subqueue, cap)
 cross join lateral (
     ({due} and exists (select from @notifications n where n.id = q.id offset 0) order by q.next_attempt_at desc, q.id desc limit f.cap)
     union all
     ({due} order by q.next_attempt_at, q.id limit f.cap)) q
 cross join lateral (select n.recipient from @notifications n where n.id = q.id offset 0) n`, "{due}", `
      select q.next_attempt_at, q.id, q.last_error from @notification_queue q
       where {in partition} and q.next_attempt_at <= statement_timestamp()
         and (q.expires_at is null or q.expires_at > statement_timestamp())`,
	"{in partition}", inPartition(partitionKey("$1::text", "f.priority", "f.tenant", "f.subqueue")))

// Candidates reads up to Limit due jobs from each end of each range's partition.
func (s *Store) Candidates(ctx context.Context, pool *pgxpool.Pool, channel string, ranges []Range) ([]Candidate, error) {
	args := []any{
		channel,
		column(ranges, (*Range).priority),
		column(ranges, (*Range).tenant),
		column(ranges, (*Range).subqueue),
		column(ranges, (*Range).limit),
	}

	var found []Candidate
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(candidatesSQL), args, func(row pgx.CollectableRow) error {
			var c Candidate
			err := row.Scan(&c.Tenant, &c.Subqueue, &c.Priority, timeScanner{&c.At}, (*[16]byte)(&c.ID), &c.Tried, &c.Recipient)
			if err != nil {
				return err
			}

			found = append(found, c)
			return nil
		})
	})
	return found, err
}

func (r *Range) priority() pgtype.Int2 { return int2(r.Priority) }
func (r *Range) limit() pgtype.Int4    { return int4(r.Limit) }

func (r *Range) tenant() pgtype.Text {
	if r.Partition == nil {
		return pgtype.Text{}
	}
	return text(r.Partition.Tenant)
}

func (r *Range) subqueue() pgtype.Text {
	if r.Partition == nil {
		return pgtype.Text{}
	}
	return text(r.Partition.Subqueue)
}

// Backlog describes the pending jobs of a partition.
type Backlog struct {
	Partition
	Channel   string
	Priority  int16
	Due       int // up to AheadCap+1; counted only for a single tenant
	Lag       time.Duration
	Truncated bool // later partitions of this channel and priority were not read
}

// A loose index scan over the tenants from $2 to $3. The first entry of each partition is its oldest job.
var backlogsSQL = register(`
with recursive walk as (
    select c.channel, p.priority, f.*, 1 as step
      from unnest($1::text[]) as c(channel)
     cross join unnest(array[{low}, {normal}, {high}]::smallint[]) as p(priority)
     cross join lateral ({pending jobs} and {key} > c.channel || chr(p.priority) || $2::text and {key} < c.channel || chr(p.priority + 1) {first}) f
    union all
    select w.channel, w.priority, f.*, w.step + 1
      from walk w
     cross join lateral ({pending jobs} and {key} > {walked} and {key} < w.channel || chr(w.priority + 1) {first}) f
     where w.step < $5::int and w.tenant <= $3
)
select w.channel, w.priority, w.tenant, w.subqueue, w.step = $5::int,
       case when isfinite(oldest.due) then greatest(extract(epoch from statement_timestamp() - oldest.due) * 1000000, 0)::bigint else 0 end,
       case when $4::int > 0 then (select count(*) from ({due}) t) else 0 end
  from walk w
 cross join lateral (select case when w.waits_for = '`+WaitsForFallback+`' then ({first due}) else w.next_attempt_at end as due offset 0) oldest
 where w.tenant <= $3`,
	"{due}", dueJobsSQL(`q.locked_at is null and `+partitionOf("q")+` = `+partitionOf("w"), `$4::int`),
	"{first due}", dueJobsSQL(`q.locked_at is null and `+partitionOf("q")+` = `+partitionOf("w"), `1`),
	"{pending jobs}", `select q.tenant, q.subqueue, q.next_attempt_at, q.waits_for from @notification_queue q where q.locked_at is null`,
	"{first}", `and q.next_attempt_at > '-infinity' order by {key}, q.next_attempt_at limit 1`,
	"{key}", partitionOf("q"), "{walked}", partitionOf("w"))

// Backlogs returns the channels' partitions that have pending jobs, once per priority. A nil tenant means all tenants.
func (s *Store) Backlogs(ctx context.Context, pool *pgxpool.Pool, channels []string, tenant *string) ([]Backlog, error) {
	if len(channels) == 0 {
		return nil, nil
	}

	args := []any{channels, "", afterAllPartitions.Tenant, 0, maxScannedPartitions}
	if tenant != nil {
		args = []any{channels, *tenant, *tenant, AheadCap + 1, maxScannedPartitions}
	}

	var all []Backlog
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(backlogsSQL), args, func(row pgx.CollectableRow) error {
			var backlog Backlog
			var lag int64
			if err := row.Scan(
				&backlog.Channel,
				&backlog.Priority,
				&backlog.Tenant,
				&backlog.Subqueue,
				&backlog.Truncated,
				&lag,
				&backlog.Due,
			); err != nil {
				return err
			}

			backlog.Lag = fromMicros(lag)
			all = append(all, backlog)
			return nil
		})
	})
	return all, err
}

// Routing selects which of a channel's providers a job goes to. The zero value means the usual order. It is stored as
// the suffix of the job's subqueue, so jobs that wait for one provider form their own partitions and block no others.
type Routing struct {
	Provider string

	// Pinned means that the provider may have accepted the job, so no other may be called. Otherwise it is only tried first.
	Pinned bool
}

// TenantAccount is the provider's name for every account that a worker looks up at run time. The names that users choose start
// with a letter.
const TenantAccount = "_tenant"

// The error codes of jobs whose tenant has no such account, and of those whose tenant's lookup has failed.
const (
	CodeNoAccount    = "no_account"
	CodeLookupFailed = "lookup_failed"
)

// A subqueue's scope contains no "@", and a provider's name does not start with "=".
const (
	routingSeparator = "@"
	pinnedPrefix     = "="
)

// SplitSubqueue separates a subqueue into its scope and its routing.
func SplitSubqueue(subqueue string) (scope string, r Routing) {
	scope, routing, _ := strings.Cut(subqueue, routingSeparator)
	r.Provider, r.Pinned = strings.CutPrefix(routing, pinnedPrefix)
	return scope, r
}

// Subqueue is the inverse of SplitSubqueue.
func (r Routing) Subqueue(scope string) string {
	switch {
	case r.Provider == "":
		return scope
	case r.Pinned:
		return scope + routingSeparator + pinnedPrefix + r.Provider
	}
	return scope + routingSeparator + r.Provider
}
