package store

// This file serves package forward. At its source, a request is one of notifyq's own events with a topic for requests.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
)

// isForwardedSQL mirrors topics.Topic.IsForwarded.
const isForwardedSQL = `(e.channel is not null and starts_with(e.topic collate "C", '` + topics.ForwardPrefix + `'))`

// A request contains a message, which no retention or erasure would reach here. See publishedSQL for the fence.
var deleteForwardedSQL = register(`
delete from @outbox_events e
 using unnest($1::uuid[], $2::uuid[]) as p(id, token)
 where e.id = any(array[p.id]) and e.claim_token = p.token
returning e.id`)

// HasForwarded reports whether a request is pending.
func (s *Store) HasForwarded(ctx context.Context, pool *pgxpool.Pool) (found bool, err error) {
	after := indexedTopic(topics.Topic{Name: topics.ForwardPrefix, Own: true})
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(dueTopicsSQL), []any{after, 1}, func(row pgx.CollectableRow) error {
			var indexed string
			if err := row.Scan(&indexed, nil, nil); err != nil {
				return err
			}

			found = topicFromIndex(indexed).IsForwarded()
			return nil
		})
	})
	return found, err
}

// ForwardedKey identifies a request that has arrived.
type ForwardedKey struct {
	Tenant   string
	Key      string
	Category string
	Group    string
}

// ForwardedState is what decides whether a request is stale or cancelled.
type ForwardedState struct {
	Now         time.Time
	JobID       uuid.UUID // of the job that has the key, if any
	Channels    []string  // of that job and its fallback
	KeptSince   time.Time // from when that job's retention counts; zero until it has finished
	Purging     bool
	PurgedAt    time.Time     // when the tenant's last purge ended
	ExpireAfter time.Duration // of the category's policy
	CancelledAt time.Time     // when the group was last cancelled, in its tenant or in all
}

var forwardedKeyColumns = columns[ForwardedKey]{
	{"tenant", "text", perItem(func(k *ForwardedKey) pgtype.Text { return text(k.Tenant) })},
	{"idempotency_key", "text", perItem(func(k *ForwardedKey) pgtype.Text { return text(k.Key) })},
	{"category", "text", perItem(func(k *ForwardedKey) pgtype.Text { return optionalText(k.Category) })},
	{"group_name", "text", perItem(func(k *ForwardedKey) pgtype.Text { return optionalText(k.Group) })},
}

// All is read in one snapshot, and the clock after it. If a job has been deleted, the purge or the time therefore shows why.
var forwardedStatesSQL = register(`
select n.position - 1, (select clock_timestamp()), j.id,
       (select greatest(o.finished_at, o.repeated_at) from @notification_outcomes o where o.id = j.id),
       p.started_at is not null and p.finished_at is null, p.finished_at, coalesce(`+expireAfterSQL+`, 0),
       case when j.id is not null then array[j.channel] || array(select f.channel from @notifications f where f.id = j.fallback_id) end,
       case when n.group_name is not null then (
           select max(g.cancelled_at) from @groups g where g.tenant = any(array[n.tenant, chr(10)]) and g.name = n.group_name) end
  from unnest({arrays}) with ordinality as n({columns}, position)
  left join lateral (select j.id, j.channel, j.fallback_id from @notifications j
                      where j.tenant = n.tenant and j.idempotency_key = n.idempotency_key offset 0) j on true
  left join lateral (select p.started_at, p.finished_at from @tenant_purges p where p.tenant = n.tenant offset 0) p on true`,
	forwardedKeyColumns.placeholders(1)...)

// ForwardedStates returns the states in the order of keys.
func (s *Store) ForwardedStates(ctx context.Context, pool *pgxpool.Pool, keys []ForwardedKey) ([]ForwardedState, error) {
	states := make([]ForwardedState, len(keys))
	scan := func(row pgx.CollectableRow) error {
		var state ForwardedState
		var position, seconds int64
		var job pgtype.UUID
		err := row.Scan(
			&position,
			&state.Now,
			&job,
			timeScanner{&state.KeptSince},
			&state.Purging,
			timeScanner{&state.PurgedAt},
			&seconds,
			&state.Channels,
			timeScanner{&state.CancelledAt},
		)
		if err != nil {
			return err
		}

		state.JobID = job.Bytes
		state.ExpireAfter = time.Duration(seconds) * time.Second
		states[position] = state
		return nil
	}

	if err := s.Detect(ctx, pool); err != nil {
		return nil, err
	}

	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(forwardedStatesSQL), forwardedKeyColumns.args(keys), scan)
	})
	return states, err
}

// CancellationCovers reports whether a group's cancellation applies to a request. The margin allows for a source whose clock is
// behind, because a request that follows the cancellation must be sent.
func CancellationCovers(cancelledAt, writtenAt time.Time) bool {
	const margin = 5 * time.Second
	return !cancelledAt.IsZero() && writtenAt.Before(cancelledAt.Add(-margin))
}

// AnyArrivesInGroup reports whether the jobs need CancelArrivals.
func AnyArrivesInGroup(jobs []NewJob) bool {
	for i := range jobs {
		if jobs[i].arrivesInGroup() {
			return true
		}
	}
	return false
}

func (j *NewJob) arrivesInGroup() bool { return j.Forwarded && j.Group != "" }

// A cancellation lists the group's jobs under this lock, so either it sees the new jobs, or this statement sees its time. The write
// also fails a cancellation whose snapshot is older. See noteCancellationSQL.
//
// Prompt requests take no lock and add no row. A cancellation can cover them only if it starts 3 s later, when they have been
// committed. If the commit takes longer, they are like local jobs whose transaction was open.
var lockArrivalsSQL = register(`
insert into @groups as g (tenant, name)
select k.tenant, k.name from (select unnest($1::text[]) as tenant, unnest($2::text[]) as name, unnest($3::timestamptz[]) as written_at) k
 where k.written_at < statement_timestamp() - interval '2 seconds'
on conflict (tenant, name) do update set changed_at = excluded.changed_at
returning g.tenant, g.name, g.cancelled_at`)

// CancelArrivals cancels the forwarded jobs that tx has inserted, with their fallbacks, if a cancellation of their group covers
// them. Call it last, because other receivers wait for its locks.
func (s *Store) CancelArrivals(ctx context.Context, tx Querier, jobs []NewJob, resultIndexes []int, inserted []Inserted) error {
	oldest := make(map[GroupKey]time.Time)
	for i := range jobs {
		job := &jobs[i]
		if !job.arrivesInGroup() || job.GroupCancelled || inserted[resultIndexes[i]].ID == uuid.Nil {
			continue
		}

		for _, group := range job.cancellableGroups() {
			if at, found := oldest[group]; !found || job.WrittenAt.Before(at) {
				oldest[group] = job.WrittenAt
			}
		}
	}

	cancelledAt, err := s.lockArrivals(ctx, tx, oldest)
	if err != nil {
		return err
	}

	var ids []uuid.UUID
	for i := range jobs {
		job := &jobs[i]
		stored := &inserted[resultIndexes[i]]
		covers := func(group GroupKey) bool { return CancellationCovers(cancelledAt[group], job.WrittenAt) }
		if stored.ID == uuid.Nil || !job.arrivesInGroup() {
			continue
		}

		if job.GroupCancelled || slices.ContainsFunc(job.cancellableGroups(), covers) {
			ids = append(ids, stored.ID, stored.FallbackID)
		}
	}

	ids = slices.DeleteFunc(ids, func(id uuid.UUID) bool { return id == uuid.Nil })
	if len(ids) == 0 {
		return nil
	}

	_, err = tx.Exec(ctx, s.sql(cancelJobsSQL), uuids(ids), "group_cancelled")
	return err
}

func (j *NewJob) cancellableGroups() []GroupKey {
	return []GroupKey{{Tenant: AllTenants, Name: j.Group}, {Tenant: j.Tenant, Name: j.Group}}
}

// lockArrivals returns when the groups were cancelled. oldest has the WrittenAt of each one's oldest request.
func (s *Store) lockArrivals(ctx context.Context, tx Querier, oldest map[GroupKey]time.Time) (map[GroupKey]time.Time, error) {
	cancelledAt := make(map[GroupKey]time.Time)
	if len(oldest) == 0 {
		return cancelledAt, nil
	}

	// A cancellation in all tenants locks its own row first, and then those of the tenants in order.
	rank := func(group GroupKey) string {
		if group.Tenant == AllTenants {
			return ""
		}
		return "+" + group.Tenant
	}
	groups := slices.SortedFunc(maps.Keys(oldest), func(a, b GroupKey) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Name, b.Name))
	})

	times := column(groups, func(group *GroupKey) pgtype.Timestamptz { return optionalTime(oldest[*group]) })
	err := queryDirectly(ctx, tx, s.sql(lockArrivalsSQL), append(groupArgs(groups), times), func(rows pgx.Rows) error {
		var group GroupKey
		var at time.Time
		_, err := pgx.ForEachRow(rows, []any{&group.Tenant, &group.Name, timeScanner{&at}}, func() error {
			cancelledAt[group] = at
			return nil
		})
		return err
	})
	return cancelledAt, err
}

// A group keeps its cancellation for the longest MaxAge of any receiver. The minimum covers requests that wait for the first one.
const (
	minCancellationDays = 7
	maxAgeOption        = "forward_max_age_days "
)

var oldestCancellationSQL = `(
               select statement_timestamp() - interval '24 hours' * greatest(` + strconv.Itoa(minCancellationDays) + `,
                      max(substring(w.name from '^` + maxAgeOption + `([0-9]{1,6})$')::integer))
                 from @worker_options w where starts_with(w.name, '` + maxAgeOption + `'))`

var keepCancellationsSQL = register(`insert into @worker_options (name) values ($1::text) on conflict do nothing`)

// KeepCancellations makes PruneGroups keep the cancellations that can cover a request of up to maxAge.
func (s *Store) KeepCancellations(ctx context.Context, pool *pgxpool.Pool, maxAge time.Duration) error {
	const day = 24 * time.Hour

	days := int((maxAge-1)/day) + 1 // rounded up
	if days <= minCancellationDays {
		return nil
	}

	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(keepCancellationsSQL), maxAgeOption+strconv.Itoa(days))
	})
}

// The limit covers hours of a busy database.
var sentChannelsSQL = register(`
select distinct m.channel from (select m.channel, m.outcome from @outcome_minutes m order by m.minute desc limit $1) m
 where m.outcome = {sent}`)

// SentChannels returns the channels on which workers last sent jobs. It still has a channel whose workers have stopped.
func (s *Store) SentChannels(ctx context.Context, pool *pgxpool.Pool) ([]string, error) {
	const rows = 10_000
	return s.readNames(ctx, pool, sentChannelsSQL, rows)
}

// Repetition is a forwarded request that was written after the job with its key had finished.
type Repetition struct {
	JobID     uuid.UUID
	WrittenAt time.Time
}

var repetitionColumns = columns[Repetition]{
	{"id", "uuid", perItem(func(r *Repetition) pgtype.UUID { return pgUUID(r.JobID) })},
	{"written_at", "timestamptz", perItem(func(r *Repetition) pgtype.Timestamptz { return optionalTime(r.WrittenAt) })},
}

// Retention locks the same rows, and then reads repeated_at again. They are locked in ID order.
var recordRepetitionsSQL = register(`
with mine as materialized (
    select o.id, r.written_at
      from (select r.id, max(r.written_at) as written_at from unnest({arrays}) as r({columns}) group by r.id order by r.id) r
     cross join lateral (select o.id from @notification_outcomes o where o.id = r.id for update) o
)
update @notification_outcomes o set repeated_at = greatest(o.repeated_at, mine.written_at)
  from mine where o.id = any(array[mine.id])
returning o.id`, repetitionColumns.placeholders(1)...)

// RecordRepetitions restarts the retention of jobs. It returns those that are still finished and stored.
func (s *Store) RecordRepetitions(ctx context.Context, pool *pgxpool.Pool, repetitions []Repetition) ([]uuid.UUID, error) {
	if len(repetitions) == 0 {
		return nil, nil
	}

	var kept []uuid.UUID
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(lockTimeoutSQL, strconv.FormatInt(ForwardedLockWait.Milliseconds(), 10))
		b.Queue(s.sql(recordRepetitionsSQL), repetitionColumns.args(repetitions)...).Query(collectIDs(&kept))
	})
	return kept, err
}

var shortestRetentionSQL = register(`
select coalesce(min(jsonb_path_query_first(w.settings, '$[*].jobRetention')::bigint), 0), count(*) > 0
  from @workers w where w.gone_at is null`)

// ShortestRetention returns the shortest retention of jobs that a worker has registered, or 0. known is false without workers.
func (s *Store) ShortestRetention(ctx context.Context, pool *pgxpool.Pool) (shortest time.Duration, known bool, err error) {
	err = pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(shortestRetentionSQL)).QueryRow(scanInto((*int64)(&shortest), &known))
	})
	return shortest, known, err
}

// ForwardedLockWait is needed because forwarded requests come from unrelated callers, so one locked key must not delay them all.
const ForwardedLockWait = 200 * time.Millisecond

// LimitLockWait sets the lock timeout of tx, unless wait is 0.
func LimitLockWait(ctx context.Context, tx Querier, wait time.Duration) error {
	if wait == 0 {
		return nil
	}

	_, err := tx.Exec(ctx, lockTimeoutSQL, strconv.FormatInt(wait.Milliseconds(), 10))
	return err
}
