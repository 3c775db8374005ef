package users

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// After counting a tenant's items, a process may store a hundredth of the cap before it counts again. It may store at
	// least minAllowance items, if they fit.
	countsPerCap = 100
	minAllowance = 100
	// maxAllowances bounds the memory. Losing an allowance costs only a count.
	maxAllowances = 10_000

	// A refusal is repeated without a count for refusalLifetime, if the tenant has more than fewNoticesSQL notices.
	refusalLifetime = 5 * time.Second
	fewNoticesSQL   = "200"
)

// inboxCaps applies Caps.InboxItems. A count reads all of a tenant's notices, which is too slow for every call of Notify.
type inboxCaps struct {
	mu         sync.Mutex
	allowances map[string]allowance // by tenant
}

// An allowance is how many items this process may store without counting, while the cap stays the same.
type allowance struct {
	limit int64
	left  int64

	// Until refusedUntil, a call with more items than room is refused without a count.
	refusedUntil time.Time
	room         int64
	transaction  int64 // if not 0, the count may include uncommitted items, so only this transaction is refused
}

const (
	// inboxCapSQL is the cap of the tenant $1, as cap_room() finds it, or 0.
	inboxCapSQL = `coalesce((
           select (l.options ->> 'inboxItems')::bigint from @tenant_limits l
            where $1 <> '' and l.tenant = any(array[$1, ''])
              and (jsonb_exists(l.options, 'inboxItems') or jsonb_exists(l.options -> 'exempt', 'inboxItems'))
            order by l.tenant desc limit 1), 0)`

	// lock_notices() counts a transaction's locks in the setting.
	inboxRoomSQL = `select coalesce(@cap_room($1::text, 'inboxItems'), 0), current_setting('notifyq.notice_locks')::int`

	transactionIDSQL = `select pg_current_xact_id()::text::bigint`

	hasManyNoticesSQL = `select true from @user_notices n where n.tenant = $1 order by n.ref, n.key offset ` + fewNoticesSQL + ` limit 1`
)

// checkInboxCap returns a *store.CapError if the items that the call has just stored do not fit.
func (f *fanOut) checkInboxCap(ctx context.Context, items int64) error {
	c := f.client
	if items == 0 || f.inboxCap == 0 || c.inboxCaps.take(c.tenant, f.inboxCap, items) {
		return nil
	}

	if err := f.repeatRefusal(ctx, items); err != nil {
		return err
	}

	var room int64
	var locks int
	if err := f.unit.QueryRow(ctx, c.qualify(inboxRoomSQL), c.tenant).Scan(&room, &locks); err != nil {
		return err
	}

	if room >= 0 {
		untilNextCount := max(f.inboxCap/countsPerCap, minAllowance)
		c.inboxCaps.grant(c.tenant, allowance{limit: f.inboxCap, left: min(room, untilNextCount)})
		return nil
	}

	followsOtherCalls := locks > len(c.lockNames(f.notice))
	refusal, err := f.newRefusal(ctx, room+items, followsOtherCalls)
	if err != nil {
		return err
	}

	c.inboxCaps.grant(c.tenant, refusal)
	return &store.CapError{Cap: store.CapInboxItems, Limit: f.inboxCap}
}

// newRefusal returns what to remember of a count that has found too little room.
func (f *fanOut) newRefusal(ctx context.Context, room int64, followsOtherCalls bool) (allowance, error) {
	var isSlowToCount bool
	if err := f.client.queryRow(ctx, f.unit, hasManyNoticesSQL, f.client.tenant).Scan(&isSlowToCount); err != nil {
		return allowance{}, err
	}
	if !isSlowToCount {
		return allowance{}, nil
	}

	refusal := allowance{limit: f.inboxCap, room: room, refusedUntil: time.Now().Add(refusalLifetime)}
	if !followsOtherCalls {
		return refusal, nil
	}

	err := f.client.queryRow(ctx, f.unit, transactionIDSQL).Scan(&refusal.transaction)
	return refusal, err
}

// repeatRefusal returns a *store.CapError if a recent count has found too little room for the items.
func (f *fanOut) repeatRefusal(ctx context.Context, items int64) error {
	// An essential notice would be sent without its items, and nobody would try again.
	if f.essential {
		return nil
	}

	refusal, ok := f.client.inboxCaps.refusal(f.client.tenant, f.inboxCap, items)
	if !ok {
		return nil
	}

	if refusal.transaction != 0 {
		var current int64
		if err := f.client.queryRow(ctx, f.unit, transactionIDSQL).Scan(&current); err != nil {
			return err
		}
		if current != refusal.transaction {
			return nil
		}
	}

	return &store.CapError{Cap: store.CapInboxItems, Limit: f.inboxCap}
}

func (caps *inboxCaps) take(tenant string, limit, items int64) bool {
	caps.mu.Lock()
	defer caps.mu.Unlock()

	a := caps.allowances[tenant]
	if a.limit != limit || a.left < items {
		return false
	}

	a.left -= items
	caps.allowances[tenant] = a
	return true
}

// refusal returns the tenant's last refusal, and whether it still applies to that many items.
func (caps *inboxCaps) refusal(tenant string, limit, items int64) (allowance, bool) {
	caps.mu.Lock()
	defer caps.mu.Unlock()

	a := caps.allowances[tenant]
	return a, a.limit == limit && items > a.room && time.Now().Before(a.refusedUntil)
}

// endRefusal makes the next call count again, because this process has removed items.
func (caps *inboxCaps) endRefusal(tenant string) {
	caps.mu.Lock()
	defer caps.mu.Unlock()

	if !caps.allowances[tenant].refusedUntil.IsZero() {
		delete(caps.allowances, tenant)
	}
}

func (caps *inboxCaps) grant(tenant string, a allowance) {
	caps.mu.Lock()
	defer caps.mu.Unlock()
	if caps.allowances == nil || len(caps.allowances) >= maxAllowances {
		caps.allowances = map[string]allowance{}
	}
	caps.allowances[tenant] = a
}

// withCapValue adds the cap's value to a refusal that lacks it. Such a refusal has aborted the attempt, which could not read it.
func (c *Client) withCapValue(ctx context.Context, err error) error {
	reached, ok := errors.AsType[*store.CapError](err)
	if !ok || reached.Limit != 0 {
		return err
	}

	return c.read(ctx, "notify", func(q store.Querier) error {
		return c.store.CapReached(ctx, q, reached.Cap, c.tenant)
	})
}

// canAvoidCap reports whether an essential notice can be sent without what a full cap counts. A message needs neither its inbox
// item nor shared content.
func (f *fanOut) canAvoidCap(full store.Cap) bool {
	switch {
	case !f.essential || f.avoidsCap(full):
		return false
	case full == store.CapInboxItems:
		return slices.ContainsFunc(f.category.Via, func(via Via) bool { return via.Channel != Inbox })
	}
	return full == store.CapContentBytes && f.payloads.share != nil
}

// avoidsCap reports whether this attempt must add nothing that a cap counts.
func (f *fanOut) avoidsCap(full store.Cap) bool {
	return f.essential && slices.Contains(f.fullCaps, full)
}

// dropItem undoes planItem, because the inbox cap is full.
func (f *fanOut) dropItem(user *addressee) {
	user.item = nil
	user.reached = false
	user.channels[Inbox] = skipCap
	user.noticeID = noticeID(f.now)
	user.createdAt = f.now
	f.payloads.warn(Inbox, "the item was not stored, because the tenant has reached its inboxItems cap")
}
