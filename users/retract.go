package users

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	wire "github.com/notifyq/notifyq/internal/wire/api"
)

// Retraction selects the notices for [Client.Retract]. Exactly one field must be set.
type Retraction struct {
	// Key selects the notice with this Notice.Key.
	Key string

	// Group selects the notices with this Notice.Group.
	Group string
}

func (r Retraction) check() error {
	switch {
	case r.Key != "" && r.Group == "":
		return checkName("Key", r.Key, maxKeyBytes)
	case r.Key == "" && r.Group != "":
		return checkName("Group", r.Group, maxGroupBytes)
	default:
		return invalid("Key", "must be set, or else be omitted for a group")
	}
}

// name returns the field that is set.
func (r Retraction) name() string { return cmp.Or(r.Group, r.Key) }

// Retracted is the result of [Client.Retract].
type Retracted struct {
	// Notices counts each notice once for each of its users, even if it was already retracted.
	Notices int `json:"notices"`

	// Items counts the inbox items that were removed, including archived and scheduled ones.
	Items int `json:"items"`

	// Cancelled counts the pending jobs, without their fallbacks.
	Cancelled int `json:"cancelled"`

	// InFlight counts the claimed jobs, fallbacks and digests, whose current attempt may still send the notices. In a caller's
	// transaction, it also counts a digest that is due, because a worker can claim that before the commit.
	InFlight int `json:"inFlight"`

	// Warning is set, and logged, if nothing was found or if a group may have items that cannot be found.
	Warning string `json:"warning,omitempty"`
}

// Retract takes notices back. It removes their inbox items, and cancels their jobs with [notifyq.ReasonRetracted], which also
// rules out a redrive. Every later attempt of a digest omits them. It waits for open transactions that are storing them.
//
// Within Config.Retention, [Client.Notify] then stores nothing for their keys. That applies to Key even if its notice has not
// arrived yet. A group still accepts notices with new keys.
//
// Finding nothing is a warning instead of an error, because a notice may have reached nobody. The call is safe to repeat.
// If it has taken a notice back, it is recorded in the audit log.
//
// The call is one transaction, and leaves the payloads of jobs until their retention ends. At REPEATABLE READ and above, it and
// [Client.Notify] cause a serialization failure if their snapshot has missed the other call. Retract needs a second connection
// for that check, and briefly opens one if the pool has none to spare.
func (c *Client) Retract(ctx context.Context, r Retraction) (done Retracted, err error) {
	if err := r.check(); err != nil {
		return Retracted{}, err
	}

	err = c.write(ctx, "retract", func(q store.Querier) (err error) {
		done, err = c.retract(ctx, q, r)
		return err
	})
	if err != nil {
		return Retracted{}, err
	}

	c.inboxCaps.endRefusal(c.tenant)
	if done.Warning != "" {
		c.log.WarnContext(ctx, "operation.warning", "action", "retract", "warning", done.Warning)
	}
	return done, nil
}

// The ORDER BY clauses keep the planner from choosing an index that starts with the tenant.
const (
	ofKeySQL   = ` from @user_notices n where n.key = any(array[$2::text]) and n.tenant = $1 and octet_length(n.category) > 0 order by n.key`
	ofGroupSQL = ` from @user_notices n where n.group_name = any(array[$2::text]) and n.tenant = $1 and n.group_name <> '' order by n.group_name`

	noticeColumnsSQL = `
    select n.tenant, n.ref, n.key, n.due_at, n.retracted_at, coalesce(n.content, n.scheduled_content) is not null as item`

	clearNoticesSQL = `
    update @user_notices n set content = null, scheduled_content = null, retracted_at = f.now
      from (select found.*, statement_timestamp() as now from found where found.retracted_at is null offset 0) f
     where n.tenant = any(array[f.tenant]) and n.ref = f.ref and n.key = f.key`

	countFoundSQL = `
select key, count(*), count(*) filter (where item), count(*) filter (where retracted_at is null), greatest(max(due_at), statement_timestamp())
  from found group by key`

	retractKeySQL = `
with found as materialized (` + noticeColumnsSQL + ofKeySQL + ` for update
), cleared as (` + clearNoticesSQL + `
)` + countFoundSQL

	retractGroupSQL = `
with found as materialized (` + noticeColumnsSQL + ofGroupSQL + ` for update
), cleared as (` + clearNoticesSQL + `
)` + countFoundSQL

	noticesOfKeySQL   = `select n.id` + ofKeySQL
	noticesOfGroupSQL = `select n.id` + ofGroupSQL

	// $3 is wire.NoticeInfix. What follows it in a job's key is ASCII, and does not contain it again.
	jobsOfKeySQL = `
select j.id, j.fallback_for is not null
  from (select j.id, j.fallback_for, j.idempotency_key, j.group_name, j.created_at from @notifications j
         where j.idempotency_key > $2::text || $3::text and j.idempotency_key < $2::text || $3::text || '~' and j.tenant = $1
         order by j.idempotency_key offset 0) j
 where strpos(substr(j.idempotency_key, length($2::text || $3::text)), $3::text) = 0`
	groupJobsSQL = ` from @notifications j
 where j.group_name = any(array[$2::text]) and j.tenant = $1 and strpos(j.idempotency_key, $3::text) > 0 order by j.group_name`
	jobsOfGroupSQL = `select j.id, j.fallback_for is not null` + groupJobsSQL

	// Releases before 0.5.0 stored a notice's group only in its jobs.
	restoreGroupSQL = `
with found as materialized (
    select u.tenant, u.ref, substring(j.idempotency_key from '^(.*)' || $3::text) as key
      from (select j.user_id, j.idempotency_key` + groupJobsSQL + ` offset 0) j
     cross join lateral (select u.tenant, u.ref from @users u where u.tenant = $1 and u.id = j.user_id offset 0) u
)
update @user_notices n set group_name = $2::text from found f
 where n.tenant = any(array[f.tenant]) and n.ref = f.ref and n.key = f.key and n.group_name is null`
	ungroupedSQL = `
select true from @user_notices n where n.tenant = $1 and n.content is not null and n.group_name is null limit 1`
)

const (
	// A reader locks the items that it shows or expires.
	changingItemsSQL = `select n.tenant, n.ref, n.key,
               n.scheduled_content is not null and n.created_at <= statement_timestamp() or ` + isExpiredSQL + ` as changing`

	firstLockedSQL = `
  left join lateral (select n.ref from @user_notices n where f.changing and n.tenant = f.tenant and n.ref = f.ref and n.key = f.key
                        for key share skip locked) free on true
 where f.changing and free.ref is null limit 1`

	lockedItemOfKeySQL = `
select f.ref, f.key
  from (` + changingItemsSQL + ofKeySQL + ` offset 0) f` + firstLockedSQL

	lockedItemOfGroupSQL = `
select f.ref, f.key
  from (` + changingItemsSQL + ofGroupSQL + ` offset 0) f` + firstLockedSQL

	awaitItemSQL = `select true from @user_notices n where n.tenant = $1 and n.ref = $2::uuid and n.key = $3 for key share`
)

// awaitReader waits for an open transaction that has shown or expired one of the items; see probe. It holds none of the other
// items meanwhile.
func (c *Client) awaitReader(ctx context.Context, q store.Querier, retraction Retraction) error {
	if !c.inCallerTx() {
		return nil
	}

	sql := lockedItemOfKeySQL
	if retraction.Group != "" {
		sql = lockedItemOfGroupSQL
	}

	var ref uuid.UUID
	var key string
	if err := c.probe(ctx, q, sql, c.tenant, retraction.name()).Scan(&ref, &key); err != nil {
		return err
	}
	if ref == uuid.Nil {
		return nil
	}
	return c.probe(ctx, q, awaitItemSQL, c.tenant, ref, key).Scan(nil)
}

func (c *Client) retract(ctx context.Context, q store.Querier, retraction Retraction) (Retracted, error) {
	now, err := c.lockForRetraction(ctx, q, retraction)
	if err != nil {
		return Retracted{}, err
	}

	var done Retracted
	keys, changed, err := c.clearNotices(ctx, q, &done, retraction, now)
	if err != nil {
		return Retracted{}, err
	}

	jobsSQL := jobsOfKeySQL
	if retraction.Group != "" {
		jobsSQL = jobsOfGroupSQL
	}
	if _, err := c.cancelJobs(ctx, q, &done, jobsSQL, c.tenant, retraction.name(), wire.NoticeInfix); err != nil {
		return Retracted{}, err
	}

	if err := c.store.WriteWithdrawal(ctx, q, c.tenant, retraction.Group, keys, time.Time{}); err != nil {
		return Retracted{}, err
	}

	if changed > 0 {
		group := store.GroupKey{Tenant: c.tenant, Name: retraction.Group}
		if err := c.store.AuditRetraction(ctx, q, group, changed, core.ActorOf(ctx)); err != nil {
			return Retracted{}, err
		}
	}

	var ungrouped bool
	if retraction.Group != "" {
		if err := c.queryRow(ctx, q, ungroupedSQL, c.tenant).Scan(&ungrouped); err != nil {
			return Retracted{}, err
		}
	}

	done.Warning = retractWarning(retraction, done.Notices, ungrouped)
	return done, nil
}

// lockForRetraction locks the key or group, and makes sure that q sees all of its notices. It returns the database's time.
func (c *Client) lockForRetraction(ctx context.Context, q store.Querier, retraction Retraction) (time.Time, error) {
	if err := c.awaitReader(ctx, q, retraction); err != nil {
		return time.Time{}, err
	}

	now, oldSnapshot, err := c.lockExclusively(ctx, q, retraction)
	if err != nil {
		return time.Time{}, err
	}
	if !oldSnapshot {
		return now, nil
	}

	noticesSQL := noticesOfKeySQL
	if retraction.Group != "" {
		noticesSQL = noticesOfGroupSQL
	}
	if err := c.checkSnapshot(ctx, q, noticesSQL, retraction.name()); err != nil {
		return time.Time{}, err
	}

	return now, nil
}

// clearNotices removes the inbox items, stores the tombstones, and adds the counts to done. It returns the notices' keys, and
// the number of rows that were not already retracted.
func (c *Client) clearNotices(
	ctx context.Context,
	q store.Querier,
	done *Retracted,
	retraction Retraction,
	now time.Time,
) (keys []string, changed int, err error) {
	clearSQL := retractKeySQL
	if retraction.Group != "" {
		clearSQL = retractGroupSQL
		if err := c.exec(ctx, q, restoreGroupSQL, c.tenant, retraction.Group, wire.NoticeInfix); err != nil {
			return nil, 0, err
		}
	}

	var key string
	var notices, items, cleared int
	var due pgtype.Timestamptz
	targets := []any{&key, &notices, &items, &cleared, &due}

	var tombstones columns
	err = c.query(ctx, q, clearSQL, []any{c.tenant, retraction.name()}, targets, func() error {
		done.Notices += notices
		done.Items += items
		changed += cleared
		addTombstone(&tombstones, key, retraction.Group, due.Time)
		keys = append(keys, key)
		return nil
	})
	if err != nil {
		return nil, 0, err
	}

	if done.Notices == 0 && retraction.Key != "" { // the notice may still arrive
		addTombstone(&tombstones, retraction.Key, "", now)
		keys = append(keys, retraction.Key)
	}

	if tombstones != nil {
		if err := c.exec(ctx, q, addTombstonesSQL, tombstones.args(c.tenant)...); err != nil {
			return nil, 0, err
		}
	}

	return keys, changed, nil
}

func retractWarning(r Retraction, notices int, ungrouped bool) string {
	var text string
	switch {
	case notices == 0 && r.Key != "":
		text = "No user of this tenant has a notice with this key. If the notice arrives later, it will reach nobody."
	case notices == 0:
		text = "No user of this tenant has a notice in this group."
	}

	if ungrouped {
		text = cmp.Or(text, "Some items may remain.") +
			" Inbox items from before version 0.5.0 have no group, and cannot be found unless they still have a job. Retract them by key."
	}
	return text
}

const (
	// No worker can claim these digests before the retraction commits. The lock is shared with retractions of their other items.
	holdDigestsSQL = `
select q.id
  from (select distinct j.digest_id from unnest($1::text[]::uuid[]) x (id)
         cross join lateral (select j.digest_id from @notifications j where j.id = x.id offset 0) j order by 1) d
 cross join lateral (select q.id from @notification_queue q where q.id = d.digest_id and q.status + 0 = 0 for share skip locked) q`

	// $2 has the held digests. Any other can be claimed once it is due, such as a part of one that was just split.
	inFlightSQL = `
select count(distinct q.id) from unnest($1::text[]::uuid[]) x (id)
 cross join lateral (select j.digest_id, array[j.id, j.digest_id] || coalesce(j.shared_fallbacks, array[j.fallback_id]) as ids
                       from @notifications j where j.id = x.id offset 0) j
 cross join lateral (select q.id, q.status, q.next_attempt_at from @notification_queue q where q.id = any(j.ids) offset 0) q
 where q.status = 1 or q.id = j.digest_id and q.next_attempt_at <= statement_timestamp() and q.id <> all($2::text[]::uuid[])`
)

// cancelJobs cancels the jobs that a statement finds, and returns them.
func (c *Client) cancelJobs(ctx context.Context, q store.Querier, done *Retracted, jobsSQL string, args ...any) (uuid.UUIDs, error) {
	var id uuid.UUID
	var isFallback bool
	var primaries, fallbacks uuid.UUIDs
	err := c.query(ctx, q, jobsSQL, args, []any{&id, &isFallback}, func() error {
		if isFallback {
			fallbacks = append(fallbacks, id)
		} else {
			primaries = append(primaries, id)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if primaries == nil && fallbacks == nil {
		return nil, nil
	}

	done.Cancelled, err = c.store.Withdraw(ctx, q, primaries, notifyq.ReasonRetracted)
	if err != nil {
		return nil, err
	}

	if fallbacks != nil { // retention may have deleted their primaries
		if _, err := c.store.Withdraw(ctx, q, fallbacks, notifyq.ReasonRetracted); err != nil {
			return nil, err
		}
	}

	all := slices.Concat(primaries, fallbacks)

	// Lock the jobs' digests against claims, but only in our own transaction. A caller's would delay the digests' other
	// items, and could deadlock when it cancels their group.
	var held uuid.UUIDs
	if !c.inCallerTx() {
		held, err = c.queryIDs(ctx, q, holdDigestsSQL, all.Strings())
		if err != nil {
			return nil, err
		}
	}

	if err := c.queryRow(ctx, q, inFlightSQL, all.Strings(), held.Strings()).Scan(&done.InFlight); err != nil {
		return nil, err
	}
	return all, nil
}

// queryIDs runs a statement that returns one column of IDs.
func (c *Client) queryIDs(ctx context.Context, q store.Querier, sql string, args ...any) (uuid.UUIDs, error) {
	var ids uuid.UUIDs
	var id uuid.UUID
	err := c.query(ctx, q, sql, args, []any{&id}, func() error {
		ids = append(ids, id)
		return nil
	})
	return ids, err
}

// A tombstone says that a key was retracted, either in one group or in all. Like a version, it is a row of user_notices with hashes
// for its ref and key. It lasts as long as the notice's other rows.
const addTombstonesSQL = `
insert into @user_notices (tenant, ref, key, id, category, fingerprint, created_at, due_at)
select $1::text, x.ref::uuid, x.key, x.ref::uuid, ''::text, ''::bytea, x.due_at::timestamptz, x.due_at::timestamptz
  from unnest($2::text[], $3::text[], $4::text[]) x (ref, key, due_at)
on conflict (tenant, ref, key) do nothing`

func addTombstone(tombstones *columns, key, group string, due time.Time) {
	addHashedTombstone(tombstones, store.TombstoneRef(key), store.TombstoneScope(group), due)
}

func addHashedTombstone(tombstones *columns, ref, scope uuid.UUID, due time.Time) {
	tombstones.add(ref.String(), hex.EncodeToString(scope[:]), due.UTC().Format(time.RFC3339Nano))
}

// tombstones returns the tombstones that would retract the notice. They have the same ref.
func (n *Notice) tombstones() columns {
	var tombstones columns
	addTombstone(&tombstones, n.Key, "", time.Time{})
	if n.Group != "" {
		addTombstone(&tombstones, n.Key, n.Group, time.Time{})
	}
	return tombstones
}

const (
	probeSavepointSQL        = `savepoint notifyq_marks`
	undoProbeSavepointSQL    = `rollback to ` + probeSavepointSQL
	releaseProbeSavepointSQL = `release ` + probeSavepointSQL
)

// probeTombstones causes a serialization failure if the snapshot has missed a tombstone, by inserting it.
func (f *fanOut) probeTombstones() {
	f.unit.Defer(probeSavepointSQL, nil, nil)
	f.unit.Defer(f.client.qualify(addTombstonesSQL), f.notice.tombstones().args(f.client.tenant), nil)
	f.unit.Defer(undoProbeSavepointSQL, nil, nil)
	f.unit.Defer(releaseProbeSavepointSQL, nil, nil)
}
