package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Source says whose jobs are counted.
type Source struct {
	Tenant   string
	Channel  string
	Group    string
	Category string
}

// Compare orders sources by their fields.
func (s Source) Compare(other Source) int {
	return cmp.Or(
		cmp.Compare(s.Tenant, other.Tenant),
		cmp.Compare(s.Channel, other.Channel),
		cmp.Compare(s.Group, other.Group),
		cmp.Compare(s.Category, other.Category),
	)
}

// DeliveryCounts counts sent jobs by delivery state. The fields are documented on notifyq.DeliverabilityCounts.
type DeliveryCounts struct {
	Sent        int
	Delivered   int
	Bounced     int
	HardBounced int
	Complained  int
	Dropped     int
}

// Plus returns the sum of two counts.
func (c DeliveryCounts) Plus(d DeliveryCounts) DeliveryCounts {
	return DeliveryCounts{
		Sent:        c.Sent + d.Sent,
		Delivered:   c.Delivered + d.Delivered,
		Bounced:     c.Bounced + d.Bounced,
		HardBounced: c.HardBounced + d.HardBounced,
		Complained:  c.Complained + d.Complained,
		Dropped:     c.Dropped + d.Dropped,
	}
}

// CountFilter selects the jobs to count. A nil field matches all jobs, and an empty one the jobs that have no such name.
type CountFilter struct {
	Tenant     *string
	Channel    *string
	Group      *string
	Category   *string
	Created    Period
	ByGroup    bool
	ByCategory bool

	sharedOnly bool // omits the jobs of tenants' own accounts
}

// acrossTenants reports whether the scan is ordered by tenant first, and not by creation time alone.
func (f *CountFilter) acrossTenants() bool { return f.Tenant == nil && hasName(f.Group) }

// DeliveryCursor is a position in a count. Tenant is set only for a group in all tenants.
type DeliveryCursor struct {
	Tenant string
	ID     uuid.UUID
}

// Counters of sent jobs would slow down every job, so the statement reads the jobs of one index range. A state other than
// dropped proves that a job was sent. Every row repeats the last entry of a full page and the last entry that matched, and
// a placeholder row carries them if no job is counted.
const countDeliveriesTemplate = `
with page as materialized (
    select x.id, x.tenant, x.channel, coalesce(x.group_name, '') as group_name, coalesce(x.category, '') as category,
           coalesce(x.delivery_state, '') as state
      from @notifications x where {bounds} order by {order} limit $2::integer
), job as materialized (
    select * from page p
     where ($3::text is null or p.tenant = $3) and ($4::text is null or p.group_name = $4) and ($5::text is null or p.category = $5)
       and ($6::text is null or p.channel = $6) and p.id >= $7::uuid and p.id < $8::uuid
), counts as materialized (
    select j.tenant, j.channel, case when $10::boolean then j.group_name else '' end, case when $11::boolean then j.category else '' end,
           count(*), count(*) filter (where j.state = 'delivered'), count(*) filter (where j.state = 'bounced'),
           count(*) filter (where j.state = 'bounced' and exists (
               select from @delivery_reports r where r.job_id = j.id and r.kind = 'bounced' and r.address is null offset 0)),
           count(*) filter (where j.state = 'complained'), count(*) filter (where j.state = 'dropped')
      from job j
     where case when j.state not in ('', 'dropped') and not ($12::boolean and j.tenant <> '') then true else coalesce((
               select (o.status = {sent} or j.state not in ('', 'dropped')) and not ($12 and o.provider is not distinct from '` + TenantAccount + `')
                 from @notification_outcomes o where o.id = j.id), j.state not in ('', 'dropped')) end
     group by 1, 2, 3, 4
)
select last.*, (select (array_agg(j.id))[count(*)::integer] from job j), counts.*
  from (select coalesce((array_agg(p.tenant))[$2], $9::text), (array_agg(p.id))[$2] from page p) last
  left join counts on true`

// deliveryScan holds the statements that count the jobs before and after an ID.
type deliveryScan struct {
	older statement
	newer statement
}

func registerDeliveryScan(scan indexScan) deliveryScan {
	return deliveryScan{
		older: register(countDeliveriesTemplate, "{bounds}", scan.older("x", "$1::uuid"), "{order}", scan.newestFirst("x")),
		newer: register(countDeliveriesTemplate, "{bounds}", scan.newer("x", "$1::uuid"), "{order}", scan.order("x")),
	}
}

var (
	allDeliveries    = registerDeliveryScan(tenantScan(nil, ""))
	tenantDeliveries = registerDeliveryScan(tenantScan(new("any"), "$3::text"))
	groupDeliveries  = registerDeliveryScan(groupScan("$4::text", "$3::text"))

	groupDeliveriesOfAllSQL = register(countDeliveriesTemplate,
		"{bounds}", `x.group_name = any(array[$4::text]) and (x.tenant, x.id) < ($9::text, $1::uuid) and x.group_name is not null`,
		"{order}", `x.group_name desc, x.tenant desc, x.id desc`,
	)
)

func (f *CountFilter) statements() deliveryScan {
	switch {
	case f.acrossTenants():
		return deliveryScan{older: groupDeliveriesOfAllSQL}
	case hasName(f.Group):
		return groupDeliveries
	case hasName(f.Tenant):
		return tenantDeliveries
	}
	return allDeliveries
}

func (f *CountFilter) args(from DeliveryCursor, entries int) []any {
	return []any{
		pgUUID(from.ID),
		entries,
		f.Tenant,
		f.Group,
		f.Category,
		f.Channel,
		pgUUID(f.Created.start()),
		pgUUID(f.Created.end()),
		from.Tenant,
		f.ByGroup,
		f.ByCategory,
		f.sharedOnly,
	}
}

// DeliveryPage holds the counts of a range of jobs. If More is true, the next range starts at Last.
type DeliveryPage struct {
	Counts map[Source]DeliveryCounts
	Last   DeliveryCursor
	More   bool

	lastMatch uuid.UUID
}

// addRow reads a row of countDeliveriesTemplate.
func (p *DeliveryPage) addRow(row pgx.CollectableRow) error {
	var last, lastMatch pgtype.UUID
	var source Source
	var counts DeliveryCounts
	countTargets := []any{
		&source.Tenant,
		&source.Channel,
		&source.Group,
		&source.Category,
		&counts.Sent,
		&counts.Delivered,
		&counts.Bounced,
		&counts.HardBounced,
		&counts.Complained,
		&counts.Dropped,
	}
	isPlaceholder := row.RawValues()[3] == nil // the source's tenant
	if isPlaceholder {
		clear(countTargets) // pgx skips nil destinations
	}

	if err := row.Scan(append([]any{&p.Last.Tenant, &last, &lastMatch}, countTargets...)...); err != nil {
		return err
	}

	p.Last.ID = last.Bytes
	p.More = last.Valid
	if lastMatch.Valid {
		p.lastMatch = lastMatch.Bytes
	}
	if counts.Sent > 0 {
		p.Counts[source] = p.Counts[source].Plus(counts)
	}
	return nil
}

// afterAllTenants sorts after every tenant's name.
var afterAllTenants = strings.Repeat(string(unicode.MaxRune), 17)

// CountDeliveries counts the jobs before a cursor, newest first. Pass the zero cursor for the first page. It stops after about
// the given time, or once it has searchBatch sources.
func (s *Store) CountDeliveries(
	ctx context.Context, pool *pgxpool.Pool, filter CountFilter, before DeliveryCursor, within time.Duration,
) (DeliveryPage, error) {
	if before == (DeliveryCursor{}) {
		before = DeliveryCursor{Tenant: afterAllTenants, ID: filter.Created.end()}
	}

	page := DeliveryPage{Counts: map[Source]DeliveryCounts{}, Last: before, More: true, lastMatch: before.ID}
	entries := searchBatch
	began := time.Now()

	for page.More && len(page.Counts) < searchBatch {
		// The counts are materialized, so a statement that times out has added no row.
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			queueForEachRow(b, s.sql(filter.statements().older), filter.args(page.Last, entries), page.addRow)
		})
		if mayRetrySmaller(ctx, err, entries) {
			entries = max(1, entries/scanShrinkFactor)
			continue
		}
		if err != nil {
			return DeliveryPage{}, err
		}

		// A scan in order of creation time ends once it has passed the start of the period.
		if !filter.acrossTenants() && isOlder(page.Last.ID, filter.Created.start()) {
			page.More = false
		}
		if time.Since(began) >= within {
			break
		}
	}

	if !filter.acrossTenants() {
		page.Last.Tenant = ""
	}

	// This scan includes other tenants' jobs, and the cursor must not reveal one of their IDs.
	if filter.Tenant != nil && filter.statements() == allDeliveries {
		page.Last.ID = Page{Last: page.Last.ID}.coarseCursor(page.lastMatch)
	}
	return page, nil
}

// BounceCounts counts the hard bounces and complaints of one source.
type BounceCounts struct {
	Source
	FirstJob   uuid.UUID
	LastJob    uuid.UUID
	Bounced    int
	Complained int

	// The part of each count that concerns the tenant's own account.
	AccountBounced    int
	AccountComplained int
}

// Include extends the range of job IDs.
func (c *BounceCounts) Include(job uuid.UUID) {
	if c.FirstJob == uuid.Nil || isOlder(job, c.FirstJob) {
		c.FirstJob = job
	}
	if isOlder(c.LastJob, job) {
		c.LastJob = job
	}
}

var bounceCountColumns = columns[BounceCounts]{
	{"tenant", "text", perItem(func(c *BounceCounts) pgtype.Text { return text(c.Tenant) })},
	{"channel", "text", perItem(func(c *BounceCounts) pgtype.Text { return text(c.Channel) })},
	{"group_name", "text", perItem(func(c *BounceCounts) pgtype.Text { return text(c.Group) })},
	{"category", "text", perItem(func(c *BounceCounts) pgtype.Text { return text(c.Category) })},
	{"first_job", "uuid", perItem(func(c *BounceCounts) pgtype.UUID { return pgUUID(c.FirstJob) })},
	{"last_job", "uuid", perItem(func(c *BounceCounts) pgtype.UUID { return pgUUID(c.LastJob) })},
	{"bounced", "integer", perItem(func(c *BounceCounts) pgtype.Int4 { return int4(c.Bounced) })},
	{"complained", "integer", perItem(func(c *BounceCounts) pgtype.Int4 { return int4(c.Complained) })},
	{"account_bounced", "integer", perItem(func(c *BounceCounts) pgtype.Int4 { return int4(c.AccountBounced) })},
	{"account_complained", "integer", perItem(func(c *BounceCounts) pgtype.Int4 { return int4(c.AccountComplained) })},
}

var countBouncesSQL = register(`
insert into @bounce_counts as c (hour, shard, {columns}) select `+thisHourSQL+`, $1::smallint, {unnested}
on conflict (tenant, hour, channel, group_name, category, shard) do update
   set first_job = least(c.first_job, excluded.first_job), last_job = greatest(c.last_job, excluded.last_job),
       bounced = c.bounced + excluded.bounced, complained = c.complained + excluded.complained,
       account_bounced = c.account_bounced + excluded.account_bounced,
       account_complained = c.account_complained + excluded.account_complained`, bounceCountColumns.placeholders(2)...)

// CountBounces adds to this hour's counts. Sources must be distinct. The rows are shared, so call it late in a transaction.
func (s *Store) CountBounces(ctx context.Context, tx Querier, counts []BounceCounts) error {
	if len(counts) == 0 {
		return nil
	}
	slices.SortFunc(counts, func(a, b BounceCounts) int { return a.Compare(b.Source) })
	_, err := tx.Exec(ctx, s.sql(countBouncesSQL), bounceCountColumns.args(counts, rand.IntN(reportCountShards))...)
	return err
}

var pruneBounceCountsSQL = register(`
with old as materialized (
    select c.tenant, c.hour, c.channel, c.group_name, c.category, c.shard from @bounce_counts c
     where c.hour < ` + thisHourSQL + ` - 24 and c.shard >= 0 order by c.hour limit $1 for update skip locked
)
delete from @bounce_counts c using old
 where c.tenant = any(array[old.tenant]) and c.hour = old.hour and c.channel = old.channel and c.group_name = old.group_name
   and c.category = old.category and c.shard = old.shard`)

// PruneBounceCounts deletes up to limit counts that are older than a day.
func (s *Store) PruneBounceCounts(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
	return deleteUpTo(ctx, pool, s.sql(pruneBounceCountsSQL), limit)
}

// RecentReports says whether delivery reports are in use, and counts a tenant's bad ones like [notifyqtype.ReportRates].
type RecentReports struct {
	InUse      bool // in the last 30 days, a report arrived or was expected on some channel
	Bounced    int
	Complained int
}

var recentReportsSQL = register(`
select exists (select from @report_counts c where c.channel >= ''), coalesce(sum(c.bounced), 0), coalesce(sum(c.complained), 0)
  from (select c.bounced, c.complained from @bounce_counts c
         where c.tenant = any(array[$1::text]) and c.hour >= ` + thisHourSQL + ` - 24 order by c.tenant desc, c.hour desc limit $2) c`)

// RecentReports reads only hourly counters. If tenant is nil, it sets only InUse, because [Store.ChannelStates] has the counts.
func (s *Store) RecentReports(ctx context.Context, pool *pgxpool.Pool, tenant *string) (RecentReports, error) {
	var r RecentReports
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(recentReportsSQL), tenant, maxBounceRows).QueryRow(scanInto(&r.InUse, &r.Bounced, &r.Complained))
	})
	return r, err
}

// Limits on the work of Reputations.
const (
	maxBounceRows  = 50_000
	maxReputations = 300
	// reputationReads is the number of jobs read in all, and maxReputationReads the most for one scope.
	reputationReads    = 60_000
	maxReputationReads = 20_000
)

// The scopes are a group, a category, the jobs with neither, and the whole tenant. A wider scope is omitted if a narrower
// one has all of its reports. The tenant's usage gives a lower bound of each rate, which ranks the scopes.
const bouncingScopesTemplate = `
with recent as materialized (
    select c.tenant, c.channel, c.group_name, c.category, c.first_job, c.last_job, {counts},
           case when c.category <> '' or c.group_name = '' then c.category end as kind
      from @bounce_counts c where {filter} and c.hour >= ` + thisHourSQL + ` - 24 order by {order} limit $4
), scopes as materialized (
    select r.tenant, r.channel, r.group_name, r.kind, min(r.first_job::text collate "C")::uuid as first_job,
           max(r.last_job::text collate "C")::uuid as last_job, sum(r.bounced) as bounced, sum(r.complained) as complained,
           sum(r.bounced * (r.group_name <> '')::integer) as group_bounces,
           sum(r.complained * (r.group_name <> '')::integer) as group_complaints
      from recent r
     group by grouping sets ((r.tenant, r.channel, r.group_name), (r.tenant, r.channel, r.kind), (r.tenant, r.channel))
    having (sum(r.bounced) >= $2::bigint or sum(r.complained) >= $3::bigint)
       and case grouping(r.group_name, r.kind)
           when 1 then max(r.group_name) <> ''
           when 2 then max(r.kind) is not null and (min(r.group_name) <> max(r.group_name) or max(r.group_name) = '')
           else min(r.group_name) <> max(r.group_name) or min(r.category) <> max(r.category) end
)
select s.tenant, s.channel, s.group_name, s.kind, s.first_job, s.last_job, s.complained, s.group_bounces, s.group_complaints
  from scopes s
 order by (s.bounced + 40 * s.complained)::float8 / greatest(s.bounced + s.complained, (
              select sum(u.sent) from @tenant_usage u
               where u.tenant = s.tenant and u.day >= date 'epoch' + (` + thisHourSQL + ` / 24 - 1) and u.channel = s.channel)) desc,
          s.bounced desc, s.tenant
 limit $5`

var (
	bouncingScopesSQL = register(bouncingScopesTemplate,
		"{filter}", `$1::text is null and c.shard >= 0 and (c.bounced, c.complained) <> (c.account_bounced, c.account_complained)`,
		"{counts}", `c.bounced - c.account_bounced as bounced, c.complained - c.account_complained as complained`,
		"{order}", `c.hour desc`,
	)
	bouncingScopesOfTenantSQL = register(bouncingScopesTemplate,
		"{filter}", `c.tenant = any(array[$1::text])`,
		"{counts}", `c.bounced, c.complained`,
		"{order}", `c.tenant desc, c.hour desc`,
	)
)

// Reputation holds the counts of a scope that has had bounces or complaints in the last day.
type Reputation struct {
	CountFilter // Tenant and Channel are set
	DeliveryCounts
	Sampled          bool // the scope has more jobs than were read
	RecentComplaints int  // all of the last day, whether their jobs were read or not

	// InGroups counts the last day's hard bounces and complaints whose jobs have a group.
	InGroups DeliveryCounts

	lastJob uuid.UUID
}

func scanReputation(row pgx.CollectableRow) (Reputation, error) {
	var reputation Reputation
	var first uuid.UUID
	err := row.Scan(
		&reputation.Tenant,
		&reputation.Channel,
		&reputation.Group,
		&reputation.Category,
		&first,
		&reputation.lastJob,
		&reputation.RecentComplaints,
		&reputation.InGroups.HardBounced,
		&reputation.InGroups.Complained,
	)
	if err != nil {
		return Reputation{}, err
	}

	// An empty category stands for the jobs that have neither a category nor a group.
	if reputation.Category != nil && *reputation.Category == "" {
		reputation.Group = new("")
	}

	reputation.Created.Since = TimeOf(first).Add(-24 * time.Hour)
	return reputation, nil
}

// Reputations counts the jobs of the scopes that have had at least the given number of bounces or complaints. It reads the
// jobs around the newest one that was reported, because a campaign's newer jobs may all be pending. Without a tenant, it
// omits tenants' own accounts.
func (s *Store) Reputations(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, bounces, complaints int,
) ([]Reputation, error) {
	st := bouncingScopesSQL
	if tenant != nil {
		st = bouncingScopesOfTenantSQL
	}

	var reputations []Reputation
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{tenant, bounces, complaints, maxBounceRows, maxReputations}
		b.Queue(s.sql(st), args...).Query(collectInto(&reputations, scanReputation))
	})
	if err != nil {
		return nil, err
	}
	if len(reputations) == 0 {
		return nil, nil
	}

	for i := range reputations {
		reputations[i].sharedOnly = tenant == nil
	}
	if err := s.countReputations(ctx, pool, reputations); err != nil {
		return nil, err
	}
	return reputations, nil
}

// countReputations sets the DeliveryCounts of each scope, from the jobs on both sides of its last reported one.
func (s *Store) countReputations(ctx context.Context, pool *pgxpool.Pool, reputations []Reputation) error {
	// Each scope gets an equal share of the reads, half for each direction.
	entries := min(reputationReads/len(reputations), maxReputationReads) / 2
	older := make([]DeliveryPage, len(reputations))
	newer := make([]DeliveryPage, len(reputations))

	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		for i := range reputations {
			reputation := &reputations[i]

			// Both scans exclude their start, so move it off the job.
			from := DeliveryCursor{ID: reputation.lastJob}
			tail := binary.BigEndian.Uint64(from.ID[8:])
			binary.BigEndian.PutUint64(from.ID[8:], tail+1)

			older[i].Counts = map[Source]DeliveryCounts{}
			newer[i].Counts = map[Source]DeliveryCounts{}
			queueForEachRow(b, s.sql(reputation.statements().older), reputation.args(from, entries), older[i].addRow)
			queueForEachRow(b, s.sql(reputation.statements().newer), reputation.args(from, entries), newer[i].addRow)
		}
	})
	if err != nil {
		return err
	}

	for i := range reputations {
		reputation := &reputations[i]
		source := Source{Tenant: *reputation.Tenant, Channel: *reputation.Channel}
		reputation.DeliveryCounts = older[i].Counts[source].Plus(newer[i].Counts[source])

		olderJobsRemain := older[i].More && reputation.Created.contains(older[i].Last.ID)
		reputation.Sampled = newer[i].More || olderJobsRemain
	}
	return nil
}
