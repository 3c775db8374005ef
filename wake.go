package notifyq

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
)

// Wake makes workers and relays check for due work now instead of at their next poll. Call it after committing a
// transaction that used [Client.ScheduleTx] or [Client.PublishTx]. Methods that commit their own transaction do this
// automatically.
//
// Wake does not block. It directly wakes workers and relays configured with this client, and reaches other processes
// with a NOTIFY on the client's pool. Calls are coalesced. If the NOTIFY fails, polling still finds the work.
func (c *Client) Wake() {
	c.wakers.wake()
	c.relays.wake()
}

// WakeTx is like [Client.Wake] but takes effect when tx commits, even if the process exits right afterwards. It has no
// effect if tx rolls back, or on workers and relays that use PollOnly.
//
// Prefer Wake for frequent transactions. PostgreSQL serializes the commits of all transactions that use NOTIFY with a
// server-wide lock, which is held until the commit reaches the disk and any synchronous standbys.
func (c *Client) WakeTx(ctx context.Context, tx pgx.Tx) error {
	return c.wakeIn(ctx, tx)
}

func (c *Client) wakeIn(ctx context.Context, tx store.Querier) error {
	if c.broken != nil {
		return c.broken
	}
	return databaseError("wake", c.store.NotifyTx(ctx, tx))
}

// wakers wakes the loops for one kind of work, first in this process and then in others.
type wakers struct {
	others *listen.Throttle

	mu    sync.Mutex
	funcs map[int]func()
	next  int
}

func (c *Client) newWakers(kind string) *wakers {
	return &wakers{
		funcs: make(map[int]func()),
		others: listen.NewNotifier(kind, c.log, func(ctx context.Context, kind string) error {
			return c.store.Notify(ctx, c.pool, kind)
		}),
	}
}

func (w *wakers) add(f func()) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	id := w.next
	w.next++
	w.funcs[id] = f
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.funcs, id)
	}
}

func (w *wakers) wake() {
	w.mu.Lock()
	for _, f := range w.funcs {
		f()
	}
	w.mu.Unlock()
	w.others.Trigger()
}
