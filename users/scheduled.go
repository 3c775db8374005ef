package users

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/internal/store"
)

// A scheduled item has the ID and created_at of its due time, and waits in scheduled_content. Whoever first reads the inbox after
// that time moves it to content, so it needs no worker. An item that a pause has held gets the ID and created_at of the pause's
// end. The first reader after an item's expiry clears its content in the same way.

// clockSkew is how far SendAt may be ahead for an item to appear at once, because the caller may have meant now.
const clockSkew = time.Second

const (
	unexpiredSQL = `coalesce(n.expires_at, 'infinity') > statement_timestamp()`
	isDueSQL     = `n.scheduled_content is not null and n.created_at <= statement_timestamp() and not ` + store.ItemPausedSQL
	isExpiredSQL = `n.expires_at <= statement_timestamp() and coalesce(n.content, n.scheduled_content) is not null`
	dueItemsSQL  = `
select n.* from unnest($1::text[]::uuid[]) x (ref)
 cross join lateral (
    (select n.id, n.tenant, n.ref, n.key, n.category, ` + store.ItemResumedSQL + `, false
       from @user_notices n where n.ref = x.ref and ` + isDueSQL + ` and ` + unexpiredSQL + ` order by n.created_at)
    union all
    (select n.id, n.tenant, n.ref, n.key, n.category, null, true
       from @user_notices n where n.ref = x.ref and ` + isExpiredSQL + ` order by n.expires_at)
    offset 0) n`

	expireItemsSQL = `
with due as materialized (
    select n.* from unnest($1::text[], $2::text[], $3::text[]) x (tenant, ref, key)
     cross join lateral (select n.tenant, n.ref, n.key from @user_notices n
                          where n.tenant = x.tenant and n.ref = x.ref::uuid and n.key = x.key for update skip locked) n
)
update @user_notices n set content = null, scheduled_content = null from due
 where n.tenant = any(array[due.tenant]) and n.ref = due.ref and n.key = due.key`

	// A locked item is being shown, retracted or deleted.
	showItemsSQL = `
with due as materialized (
    select n.*, x.allowed = 'true' as allowed, nullif(x.id, '')::uuid as new_id, nullif(x.resumed_at, '')::timestamptz as resumed_at
      from unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[]) x (tenant, ref, key, allowed, id, resumed_at)
     cross join lateral (select n.tenant, n.ref, n.key, n.scheduled_content from @user_notices n
                          where n.tenant = x.tenant and n.ref = x.ref::uuid and n.key = x.key for update skip locked) n
)
update @user_notices n set content = case when due.allowed then due.scheduled_content end, scheduled_content = null,
       channels = case when due.allowed then n.channels else n.channels || '{"INBOX": "preference"}' end,
       expires_at = case when due.allowed then n.expires_at end,
       id = greatest(n.id, due.new_id), first_id = coalesce(n.first_id, case when due.new_id > n.id then n.id end),
       created_at = greatest(n.created_at, due.resumed_at), due_at = greatest(n.due_at, due.resumed_at)
  from due
 where due.scheduled_content is not null and n.tenant = any(array[due.tenant]) and n.ref = due.ref and n.key = due.key`
)

type dueItem struct {
	id        uuid.UUID
	ref       uuid.UUID
	tenant    string
	key       string
	category  string
	resumedAt pgtype.Timestamptz
	expired   bool
}

// showDue moves the due items of users in any tenants to their inboxes, and drops those that have expired or whose channel is
// off. q is the pool or a transaction. In a read-only transaction, the items stay hidden.
func (c *Client) showDue(ctx context.Context, q store.Querier, refs ...uuid.UUID) error {
	var due []dueItem
	if err := c.store.QueryAll(ctx, q, c.dueItemsStmt(&due, refs...)); err != nil {
		return err
	}
	return c.showFound(ctx, q, due, refs...)
}

func (c *Client) dueItemsStmt(into *[]dueItem, refs ...uuid.UUID) store.Stmt {
	var item dueItem
	targets := []any{&item.id, &item.tenant, &item.ref, &item.key, &item.category, &item.resumedAt, &item.expired}
	return c.stmt(dueItemsSQL, []any{uuid.UUIDs(refs).Strings()}, targets, func() error {
		*into = append(*into, item)
		return nil
	})
}

// showFound is showDue for the result of dueItemsStmt.
func (c *Client) showFound(ctx context.Context, q store.Querier, due []dueItem, refs ...uuid.UUID) error {
	if len(due) == 0 {
		return nil
	}

	err := store.Atomically(ctx, q, nil, func(unit *store.Unit) error { return c.showItems(ctx, unit, refs, due) })
	if store.IsReadOnly(err) {
		return nil
	}
	return err
}

func (c *Client) showItems(ctx context.Context, q *store.Unit, refs []uuid.UUID, due []dueItem) error {
	chosen, err := c.loadChoices(ctx, q, refs...)
	if err != nil {
		return err
	}

	var rows, expired columns
	byCategory := map[string]*fanOut{}

	// A user's resumed items get IDs that are a microsecond apart, to keep their order.
	slices.SortFunc(due, func(a, b dueItem) int { return newestFirst(b.id, a.id) })
	resumed := map[uuid.UUID]time.Duration{}
	for _, item := range due {
		if item.expired {
			expired.add(item.tenant, item.ref.String(), item.key)
			continue
		}

		f := byCategory[item.category]
		if f == nil {
			f = &fanOut{client: c, unit: q, notice: &Notice{Category: item.category}, chosen: chosen}
			if err := f.loadCategory(ctx); err != nil {
				return err
			}
			byCategory[item.category] = f
		}

		var id, at string
		if item.resumedAt.Valid {
			id = noticeID(item.resumedAt.Time.Add(resumed[item.ref])).String()
			at = item.resumedAt.Time.UTC().Format(time.RFC3339Nano)
			resumed[item.ref] += time.Microsecond
		}

		allowed := f.allowsChannel(&addressee{ref: item.ref}, Inbox)
		rows.add(item.tenant, item.ref.String(), item.key, strconv.FormatBool(allowed), id, at)
	}

	if expired != nil {
		if err := c.exec(ctx, q, expireItemsSQL, expired.args()...); err != nil {
			return err
		}
	}
	if rows == nil {
		return nil
	}

	return c.exec(ctx, q, showItemsSQL, rows.args()...)
}

const (
	// expireAfterSQL is the expiry of the category $2 in the tenant $1, in seconds. An override without one keeps the default's.
	expireAfterSQL = `coalesce(
           (select p.expire_after_seconds from @category_policies p where p.override = true and p.tenant = $1 and p.category = $2),
           (select p.expire_after_seconds from @category_policies p where p.override = false and p.tenant = '' and p.category = $2), 0)`

	readExpirySQL = `select ` + expireAfterSQL
)

// loadExpiry reads the policy's expiry, if the notice's inbox items need it and loadFrequencies has not read it.
func (f *fanOut) loadExpiry(ctx context.Context) error {
	via := f.category.viaFor(Inbox)
	needed := via != nil && via.Expire && f.notice.ExpiresAt.IsZero()
	if !needed || f.digests.timings != nil {
		return nil
	}

	var seconds int64
	err := f.client.queryRow(ctx, f.unit, readExpirySQL, f.client.tenant, f.notice.Category).Scan(&seconds)
	if err != nil {
		return err
	}

	f.setExpireAfter(seconds)
	return nil
}

// setExpireAfter applies the policy's expiry, unless the notice has its own.
func (f *fanOut) setExpireAfter(seconds int64) {
	if f.notice.ExpiresAt.IsZero() {
		f.expireAfter = time.Duration(seconds) * time.Second
	}
}

// itemExpiry returns when a user's item expires as text, or "".
func (f *fanOut) itemExpiry(user *addressee) string {
	at := user.expiresAt
	if f.expireAfter > 0 {
		at = user.startsAt.Add(f.expireAfter)
	}

	if user.item == nil || at.IsZero() || !f.category.viaFor(Inbox).Expire {
		return ""
	}

	return at.UTC().Format(time.RFC3339Nano)
}

// planItem renders a user's inbox item. As with a job that waits, the preference at its time decides, but an opt-in channel also
// needs consent now.
func (f *fanOut) planItem(user *addressee, via *Via) (skipReason, error) {
	scheduled := user.sendAt.After(f.now.Add(clockSkew))
	pastExpiry := !user.expiresAt.IsZero() && !user.expiresAt.After(f.writtenAt())
	waited := (f.endedBeforeDue(user) || f.paused || f.origin.heldItems) && !f.wasShown(user)
	needsConsentNow := !scheduled || via.OptIn
	expired := pastExpiry && f.notice.Local && (via.Expire || !f.notice.SendAt.IsZero())

	switch {
	case f.notice.Sensitive:
		return skipSensitive, nil
	case expired:
		return skipExpired, nil
	case (scheduled || waited) && f.outdated != notSkipped:
		return f.outdated, nil
	case needsConsentNow && !f.allowsChannel(user, Inbox):
		return f.whyOff(user, Inbox), nil
	}

	item, err := f.payloads.inboxItem(&user.User)
	if err != nil {
		return skipNoContent, err
	}

	user.item = item
	user.reached = item != nil
	if !user.reached {
		return skipNoContent, nil
	}

	// A record without an item keeps the present time, so that a replay finds it older than a retraction.
	f.placeItem(user)
	return notSkipped, nil
}

// placeItem gives an item its time and its place in the inbox, which do not depend on when a request is applied.
func (f *fanOut) placeItem(user *addressee) {
	at := f.writtenAt()
	if user.startsAt.After(at.Add(clockSkew)) {
		at = user.startsAt
	}

	user.noticeID = noticeID(at)
	user.createdAt = at
	user.dueAt = latestTime(user.dueAt, at)

	if f.paused { // a pause holds only the items that are due after its start
		user.createdAt = latestTime(at, f.now)
	}
}

// endedBeforeDue reports whether a request's group was cancelled or replaced while the user's item was scheduled.
func (f *fanOut) endedBeforeDue(user *addressee) bool {
	if f.origin.outdated == notSkipped {
		return false
	}

	// After a restore, the operator repeats a cancellation late, so its time says nothing.
	ended := f.origin.outdatedAt
	if f.origin.wasRestored() {
		ended = f.origin.writtenAt
	}

	sendAt, _ := f.notice.timesIn(user.TimeZone)
	return sendAt.After(ended) && sendAt.After(f.origin.writtenAt.Add(clockSkew))
}
