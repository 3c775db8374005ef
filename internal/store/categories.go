package store

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/notifyqtype"
)

// PolicyKey identifies a category's default policy, or a tenant's override of it.
type PolicyKey struct {
	Override bool
	Tenant   string
	Category string
}

// Policy is a stored category policy.
type Policy struct {
	PolicyKey
	Rules     string // JSON; see package category
	UpdatedAt time.Time

	// ExpireAfterSeconds has its own column, which SetPolicy fills from the rules.
	ExpireAfterSeconds int64
}

var setPolicySQL = register(`
insert into @category_policies as p (override, tenant, category, rules, expire_after_seconds, updated_at)
values ($1, $2, $3, $4::text::jsonb - 'expireAfterSeconds', ($4::text::jsonb ->> 'expireAfterSeconds')::integer, statement_timestamp())
on conflict (override, tenant, category) do update
   set rules = excluded.rules, expire_after_seconds = excluded.expire_after_seconds, updated_at = excluded.updated_at`)

var deletePolicySQL = register(`
delete from @category_policies p where p.override = $1 and p.tenant = $2 and p.category = $3 returning p.category`)

// SetPolicy creates or replaces a policy.
func (s *Store) SetPolicy(ctx context.Context, q Querier, key PolicyKey, rules string) error {
	_, err := q.Exec(ctx, s.sql(setPolicySQL), key.Override, key.Tenant, key.Category, rules)
	return err
}

// DeletePolicy deletes a policy, audits that, and reports whether it existed.
func (s *Store) DeletePolicy(ctx context.Context, tx Querier, key PolicyKey, by notifyqtype.Operation) (bool, error) {
	deleted, err := collect(ctx, tx, s.sql(deletePolicySQL), []any{key.Override, key.Tenant, key.Category}, pgx.RowTo[string])
	if err != nil {
		return false, err
	}
	if len(deleted) == 0 {
		return false, nil
	}
	return true, s.AuditPolicy(ctx, tx, "delete_policy", key, "", by)
}

// AuditPolicy records a change to a policy.
func (s *Store) AuditPolicy(ctx context.Context, tx Querier, what string, key PolicyKey, details audittext.Details, by notifyqtype.Operation) error {
	record := AuditRecord{What: what, By: by, Category: key.Category, Affected: 1, Details: details}
	if key.Override {
		record.Tenant = &key.Tenant
	}
	return s.Audit(ctx, tx, record)
}

const (
	policyColumnsSQL  = `p.override, p.tenant, p.category, p.rules::text, p.updated_at, coalesce(p.expire_after_seconds, 0)`
	selectPoliciesSQL = `select ` + policyColumnsSQL + ` from @category_policies p`
)

func scanPolicy(row pgx.CollectableRow) (Policy, error) {
	var p Policy
	err := row.Scan(&p.Override, &p.Tenant, &p.Category, &p.Rules, timeScanner{&p.UpdatedAt}, &p.ExpireAfterSeconds)
	return p, err
}

// The insert makes concurrent first changes wait for each other. Its time shows that the row is new.
var lockPolicySQL = register(`
insert into @category_policies as p (override, tenant, category, rules, updated_at) values ($1, $2, $3, jsonb_build_object(), 'epoch')
on conflict (override, tenant, category) do update set updated_at = p.updated_at
returning ` + policyColumnsSQL)

// LockPolicy locks and returns a policy's row. It creates an empty one if necessary, so call SetPolicy next or roll back.
func (s *Store) LockPolicy(ctx context.Context, tx Querier, key PolicyKey) (p Policy, existed bool, err error) {
	found, err := collect(ctx, tx, s.sql(lockPolicySQL), []any{key.Override, key.Tenant, key.Category}, scanPolicy)
	if err != nil {
		return p, false, err
	}
	return found[0], found[0].UpdatedAt.Unix() != 0, nil
}

// DefaultPolicy returns a category's default policy. Its Rules are empty if there is none.
func (s *Store) DefaultPolicy(ctx context.Context, q Querier, category string) (Policy, error) {
	args := policyKeyColumns.args([]PolicyKey{{Category: category}}, false)
	found, err := collectWithForcedPlan(ctx, s, q, s.sql(policiesSQL), args, scanPolicy)
	if err != nil {
		return Policy{}, err
	}
	if len(found) == 0 {
		return Policy{}, nil
	}
	return found[0], nil
}

var policyKeyColumns = columns[PolicyKey]{
	{"override", "boolean", perItem(func(k *PolicyKey) pgtype.Bool { return boolean(k.Override) })},
	{"tenant", "text", perItem(func(k *PolicyKey) pgtype.Text { return text(k.Tenant) })},
	{"category", "text", perItem(func(k *PolicyKey) pgtype.Text { return text(k.Category) })},
}

// Every spelling of a name sorts between its upper and lower case. The limit bounds the search for them.
var policiesSQL = register(`
select p.* from unnest({arrays}) as k({columns})
 cross join lateral (`+selectPoliciesSQL+`
     where p.override = k.override and p.tenant = k.tenant and p.category = k.category
     union all
    select * from (`+selectPoliciesSQL+`
                    where $1::boolean and p.override = k.override and p.tenant = k.tenant
                      and p.category between upper(k.category collate "C") and lower(k.category collate "C")
                    order by p.category limit 1000) p
     where p.category <> k.category and lower(p.category collate "C") = lower(k.category collate "C") offset 0) p`, policyKeyColumns.placeholders(2)...)

// IsEssentialSQL is true if the category of n is essential for the tenant of n. It mirrors category.ForJob: "Receipts" follows
// "receipts", unless it has a default policy or the tenant has an override for it. The search is like that of policiesSQL.
const IsEssentialSQL = `coalesce(
           (select (e.rules ->> 'essential' = 'true') is true from @category_policies e
             where e.override = false and e.tenant = '' and e.category = n.category collate "C"),
           not exists (select from @category_policies e
                        where e.override = true and e.tenant = n.tenant collate "C" and e.category = n.category collate "C" offset 0)
           and exists (select from (select e.category, e.rules from @category_policies e
                                     where e.override = false and e.tenant = ''
                                       and e.category between upper(n.category collate "C") and lower(n.category collate "C")
                                     order by e.category limit 1000) e
                        where lower(e.category collate "C") = lower(n.category collate "C") and e.rules ->> 'essential' = 'true' offset 0))`

// Policies returns the policies that exist for the keys. With anyCase, it adds those whose category differs only in case.
func (s *Store) Policies(ctx context.Context, pool *pgxpool.Pool, keys []PolicyKey, anyCase bool) ([]Policy, error) {
	return s.readPolicies(ctx, pool, policiesSQL, policyKeyColumns.args(keys, anyCase)...)
}

// PoliciesInAnyCase is Policies with anyCase, for a read that may be in a caller's transaction.
func (s *Store) PoliciesInAnyCase(ctx context.Context, q Querier, keys []PolicyKey) ([]Policy, error) {
	return collectWithForcedPlan(ctx, s, q, s.sql(policiesSQL), policyKeyColumns.args(keys, true), scanPolicy)
}

var listPoliciesSQL = register(selectPoliciesSQL + `
 where (p.override, p.tenant, p.category) > ($1::boolean, $2::text, $3::text) and ($4::text is null or not p.override or p.tenant = $4)
 order by p.override, p.tenant, p.category limit $5`)

// ListPolicies returns up to limit policies after a key: the defaults, then the overrides of one tenant or all.
func (s *Store) ListPolicies(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, after PolicyKey, limit int,
) ([]Policy, error) {
	return s.readPolicies(ctx, pool, listPoliciesSQL, after.Override, after.Tenant, after.Category, tenant, limit)
}

func (s *Store) readPolicies(ctx context.Context, pool *pgxpool.Pool, st statement, args ...any) ([]Policy, error) {
	var found []Policy
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), args...).Query(collectInto(&found, scanPolicy))
	})
	return found, err
}

// UserCategory is what a category of package users offers on any of its channels.
type UserCategory struct {
	Name             string
	OffersDigests    bool
	OffersQuietHours bool
}

// A definition omits the offers that are not set.
var userCategoriesSQL = register(`
select c.name, jsonb_path_exists(c.definition, '$.Via[*].OfferDigestAt'), jsonb_path_exists(c.definition, '$.Via[*].OfferQuietHours')
  from @user_categories c order by c.name`)

// CategoryRules returns the categories of package users, and the first page of ListPolicies.
func (s *Store) CategoryRules(ctx context.Context, q Querier, tenant *string, limit int) ([]UserCategory, []Policy, error) {
	declared, err := collect(ctx, q, s.sql(userCategoriesSQL), nil, func(row pgx.CollectableRow) (UserCategory, error) {
		var c UserCategory
		err := row.Scan(&c.Name, &c.OffersDigests, &c.OffersQuietHours)
		return c, err
	})
	if err != nil {
		return nil, nil, err
	}

	policies, err := collect(ctx, q, s.sql(listPoliciesSQL), []any{false, "", "", tenant, limit}, scanPolicy)
	return declared, policies, err
}

var sensitiveCategoriesSQL = register(`select c.name from @user_categories c where c.definition ->> 'Sensitive' = 'true' order by c.name`)

// SensitiveCategories returns the names of the categories of package users that are sensitive.
func (s *Store) SensitiveCategories(ctx context.Context, q Querier) ([]string, error) {
	return s.readNames(ctx, q, sensitiveCategoriesSQL)
}

const recentCategoriesTemplate = `
select distinct n.category from (select x.tenant, x.category from {latest} limit $2) n
 where n.category is not null and ($1::text is null or n.tenant = $1)`

var (
	recentCategoriesSQL         = register(recentCategoriesTemplate, "{latest}", tenantScan(nil, "").latest("x"))
	recentCategoriesOfTenantSQL = register(recentCategoriesTemplate, "{latest}", tenantScan(new("any"), "$1").latest("x"))
)

// RecentCategories returns the categories of the latest jobs, of which it reads up to limit. A nil tenant means all tenants.
func (s *Store) RecentCategories(ctx context.Context, pool *pgxpool.Pool, tenant *string, limit int) ([]string, error) {
	st := recentCategoriesSQL
	if hasName(tenant) {
		st = recentCategoriesOfTenantSQL
	}

	var names []string
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), tenant, limit).Query(collectInto(&names, pgx.RowTo[string]))
	})
	return names, err
}

// WaitsForCategory starts the values of waits_for that notification_queue_policy indexes.
const WaitsForCategory = "category "

const waitsForCategorySQL = `q.waits_for like '` + WaitsForCategory + `%'`

// Takes one index descent per value, however many jobs have it.
var policyWaitsSQL = register(`
with recursive walk (waits_for, n) as (
    select $1::text collate "C", 0
    union all
    select (select q.waits_for from @notification_queue q
             where ` + waitsForCategorySQL + ` and q.waits_for > walk.waits_for order by q.waits_for limit 1), n + 1
      from walk where walk.waits_for is not null and n < $2
)
select waits_for from walk where n > 0 and waits_for is not null`)

// PolicyWaits returns up to limit distinct values of waits_for that start with WaitsForCategory, in ascending order.
func (s *Store) PolicyWaits(ctx context.Context, pool *pgxpool.Pool, after string, limit int) ([]string, error) {
	var waits []string
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(policyWaitsSQL), after, limit).Query(collectInto(&waits, pgx.RowTo[string]))
	})
	return waits, err
}

// An overdue fallback waits for its primary's due time plus its own delay, so it moves with its primary. OFFSET 0 applies the
// conditions to the locked row, because its wait may have been recorded after this statement's snapshot.
var endPolicyWaitsSQL = register(`
with mine as materialized (
    select q.* from unnest($1::text[]) as w(waits_for)
     cross join lateral (
         select q.id, least(q.next_attempt_at, statement_timestamp()) as due from @notification_queue q
          where `+waitsForCategorySQL+` and q.waits_for = w.waits_for
          limit $2 for update skip locked) q
     limit $2
), woken as (
    update @notification_queue q
       set waits_for = null, next_attempt_at = mine.due, updated_at = statement_timestamp()
      from mine where q.id = any(array[mine.id])
    returning q.id
), overdue as materialized (
    select q.id, f.due
      from mine
     cross join lateral (
         select f.id, f.fallback_after_us, statement_timestamp() + coalesce(f.fallback_after_us, 0) * interval '1 microsecond' as due
           from @notifications n join @notifications f on f.id = any(array[n.fallback_id]) where n.id = mine.id offset 0) f
     cross join lateral (
         select q.id, q.waits_for, q.next_attempt_at, q.refunded_until from @notification_queue q
          where q.id = f.id offset 0 for update skip locked) q
     where q.waits_for = '{fallback}' and q.next_attempt_at > f.due and (f.fallback_after_us > 0 or q.refunded_until is not null)
), fallbacks as (
    update @notification_queue q set next_attempt_at = overdue.due from overdue where q.id = any(array[overdue.id])
)
select count(*) from woken`, "{fallback}", WaitsForFallback)

// EndPolicyWaits makes up to limit jobs with the given values of waits_for due, and returns their number.
func (s *Store) EndPolicyWaits(ctx context.Context, pool *pgxpool.Pool, waits []string, limit int) (n int, err error) {
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(endPolicyWaitsSQL), waits, limit).QueryRow(scanInto(&n))
	})
	return n, err
}

// Usage is a job's slot under its category's limits. Like a Reservation, it is written under the recipient's lock.
type Usage struct {
	JobID   uuid.UUID
	Key     uuid.UUID
	Channel string
	At      time.Time

	// Token and Keep are only written.
	Token uuid.UUID
	Keep  time.Duration
}

// UsageReading selects a key's Latest slots within Window, in Channel or, if that is empty, in all channels.
type UsageReading struct {
	Key     uuid.UUID
	Channel string
	Window  time.Duration
	Latest  int
}

// UsageCheck adds category limits to an admission. The zero value adds no statement.
type UsageCheck struct {
	Readings []UsageReading
	Found    []Usage // set before Decide is called
	Take     []Usage // set by Decide
}

var usageReadingColumns = columns[UsageReading]{
	{"limit_key", "uuid", perItem(func(r *UsageReading) pgtype.UUID { return pgUUID(r.Key) })},
	{"channel", "text", perItem(func(r *UsageReading) pgtype.Text { return text(r.Channel) })},
	{"window_us", "bigint", perItem(func(r *UsageReading) pgtype.Int8 { return pgInt8(micros(r.Window)) })},
	{"latest", "int", perItem(func(r *UsageReading) pgtype.Int4 { return int4(r.Latest) })},
}

// Windows end at the start of the transaction, so that they include every slot that counts at the time given to Decide.
// The slot that a digest got when it was built no longer counts once the digest has ended without an attempt.
var usageSQL = register(`
select u.* from unnest({arrays}) as k({columns})
 cross join lateral (
     select u.job_id, u.limit_key, u.channel, u.used_at from @category_usage u
      where u.limit_key = k.limit_key and u.used_at > now() - k.window_us * interval '1 microsecond'
        and (k.channel = '' or u.channel = k.channel) and isfinite(u.used_at)
        and (u.claim_token <> u.job_id or not exists (
            select from @notification_outcomes o where o.id = u.job_id and o.attempt_count = 0 and o.redrive_count = 0 offset 0))
      order by u.limit_key desc, u.used_at desc
      limit k.latest) u`, usageReadingColumns.placeholders(1)...)

func (s *Store) queueUsageRead(b *pgx.Batch, check *UsageCheck) {
	if len(check.Readings) == 0 {
		return
	}

	args := usageReadingColumns.args(check.Readings)
	b.Queue(s.sql(usageSQL), args...).Query(collectInto(&check.Found, scanUsage))
}

func scanUsage(row pgx.CollectableRow) (Usage, error) {
	var u Usage
	var job, key pgtype.UUID
	if err := row.Scan(&job, &key, &u.Channel, timeScanner{&u.At}); err != nil {
		return Usage{}, err
	}

	u.JobID = job.Bytes
	u.Key = key.Bytes
	return u, nil
}

// ReadUsage fills in check.Found without taking locks.
func (s *Store) ReadUsage(ctx context.Context, pool *pgxpool.Pool, check *UsageCheck) error {
	return workerRead(ctx, pool, func(b *pgx.Batch) {
		s.queueUsageRead(b, check)
	})
}

var usageColumns = columns[Usage]{
	{"job_id", "uuid", perItem(func(u *Usage) pgtype.UUID { return pgUUID(u.JobID) })},
	{"limit_key", "uuid", perItem(func(u *Usage) pgtype.UUID { return pgUUID(u.Key) })},
	{"claim_token", "uuid", perItem(func(u *Usage) pgtype.UUID { return pgUUID(u.Token) })},
	{"channel", "text", perItem(func(u *Usage) pgtype.Text { return text(u.Channel) })},
	{"used_at", "timestamptz", perItem(func(u *Usage) pgtype.Timestamptz { return optionalTime(u.At) })},
	{"keep_until", "timestamptz", perItem(func(u *Usage) pgtype.Timestamptz { return optionalTime(u.At.Add(u.Keep)) })},
}

// A retry moves its job's slot. While the earlier attempt still counts, the slot keeps that token and cannot be returned.
var takeUsageSQL = register(`
insert into @category_usage as u ({columns}) select {unnested}
on conflict (job_id) do update
   set used_at = excluded.used_at, keep_until = excluded.keep_until,
       claim_token = case when u.keep_until < excluded.used_at then excluded.claim_token else u.claim_token end`, usageColumns.placeholders(1)...)

func (s *Store) queueUsageWrite(b *pgx.Batch, check *UsageCheck, deferrals []Deferral) {
	if len(check.Readings) == 0 {
		return
	}

	if len(check.Take) > 0 {
		b.Queue(s.sql(takeUsageSQL), usageColumns.args(check.Take)...)
	}

	// A deferred job has a slot to return if an earlier admission expired before the job could start.
	var deferred Claims
	for _, d := range deferrals {
		deferred.Add(d.ID, d.Token)
	}

	s.queueUsageReturn(b, deferred)
}

var returnUsageSQL = register(`
delete from @category_usage u using unnest($1::uuid[], $2::uuid[]) as c(id, token)
 where u.job_id = any(array[c.id]) and u.claim_token = c.token`)

// queueUsageReturn frees the slots of claims that ended without a provider call.
func (s *Store) queueUsageReturn(b *pgx.Batch, c Claims) {
	if len(c.IDs) > 0 {
		b.Queue(s.sql(returnUsageSQL), uuids(c.IDs), uuids(c.Tokens))
	}
}

var firstUsageColumns = columns[FirstAdmission]{
	{"job_id", "uuid", perItem(func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.JobID) })},
	{"channel", "text", perItem(func(j *FirstAdmission) pgtype.Text { return text(j.Channel) })},
	{"limit_key", "uuid", perItem(func(j *FirstAdmission) pgtype.UUID { return pgtype.UUID{Bytes: j.Key, Valid: !j.UsageOnly} })},
	{"usage_key", "uuid", perItem(func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.Usage.Key) })},
	{"token", "uuid", perItem(func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.Usage.Token) })},
	{"keep", "bigint", perItem(func(j *FirstAdmission) pgtype.Int8 { return pgInt8(micros(j.Usage.Keep)) })},
	{"others", "int", perItem(func(j *FirstAdmission) pgtype.Int4 { return int4(j.OthersAllowed) })},
}

func firstUsageArgs(jobs []FirstAdmission, window, lead time.Duration) []any {
	last := slices.MaxFunc(jobs, func(a, b FirstAdmission) int { return bytes.Compare(a.JobID[:], b.JobID[:]) })
	return firstUsageColumns.args(jobs, micros(window), micros(lead), pgUUID(last.JobID))
}

// Like admitFirstSQL, for jobs with category limits. A job takes both slots or neither. $3 is the highest job ID. A drain
// proceeds in ID order, so one lookup shows that most of its jobs have no slot yet.
var admitFirstUsageSQL = register(`
with free as materialized (
select c.*, statement_timestamp() + $2::bigint * interval '1 microsecond' as slot
  from (select {unnested}) c
 where not exists (
     select from @category_usage u
      where u.limit_key = c.usage_key and u.used_at > statement_timestamp() - c.keep * interval '1 microsecond' offset c.others)
   and ((c.job_id > (select u.job_id from @category_usage u where u.job_id <= $3::uuid order by u.job_id desc limit 1)) is not false
        or not exists (select from @category_usage u where u.job_id = c.job_id offset 0))
   and (c.limit_key is null or (
       not exists (
           select from @rate_limit_reservations o
            where o.limit_key = c.limit_key and o.reserved_at > statement_timestamp() - $1::bigint * interval '1 microsecond' offset 0)
       and not exists (select from @rate_limit_reservations o where o.job_id = c.job_id offset 0)))
), reserved as (
    insert into @rate_limit_reservations (job_id, limit_key, channel, reserved_at, booked)
    select job_id, limit_key, channel, slot, false from free where limit_key is not null
), used as (
    insert into @category_usage (job_id, limit_key, claim_token, channel, used_at, keep_until)
    select job_id, usage_key, token, channel, slot, slot + keep * interval '1 microsecond' from free
)
select array_agg(job_id) from free`, firstUsageColumns.placeholders(4)...)

var eraseUsageSQL = register(`delete from @category_usage u where u.job_id = any($1::uuid[])`)

var pruneUsageSQL = register(`
with walk as materialized (
    select u.job_id as id, u.keep_until < statement_timestamp() - $2::bigint * interval '1 microsecond' as old
      from @category_usage u where u.job_id > $1 order by u.job_id limit $3
), gone as (
    delete from @category_usage u
     using (select u.job_id from walk join @category_usage u on u.job_id = any(array[walk.id])
             where walk.old and u.keep_until < statement_timestamp() for update of u skip locked) mine
     where u.job_id = any(array[mine.job_id])
    returning u.job_id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneUsage deletes the slots that left their longest window more than keep ago.
func (s *Store) PruneUsage(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneUsageSQL), after, keep, limit)
}
