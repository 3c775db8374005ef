package scenarios

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/users"
)

// addBulk makes some retractions part of a large transaction, and cancels some groups by filter.
func (g *generator) addBulk() {
	for i, s := range g.script {
		switch {
		case s.verb == "retract" && g.IntN(3) == 0:
			g.script[i] = newStep("%v bulk", s)
		case s.verb == "cancel-group" && g.IntN(3) == 0:
			g.script[i] = newStep("%v %s", step{"cancel-filter", s.args}, g.pick("", "channel="+g.pick(channels...)))
		}
	}
	if g.users == nil || g.IntN(3) > 0 {
		return
	}
	u, group := g.users[0], g.pick(groups...)
	category := g.categoryWith(func(c step) bool { return c.has("inbox") }).text("category")
	campaign := fmt.Sprintf("notify key=campaign tenant=%s category=%s users=%s group=%s ahead=10m\n", u.tenant, category, u.id, group)
	campaign += fmt.Sprintf("cancel-filter tenant=%s group=%s %s", u.tenant, group, g.pick("", "", "channel="+g.pick(channels...)))
	g.script = slices.Insert(g.script, len(g.script)/2+g.IntN(len(g.script)/2), parseScript(campaign)...)
}

// cancelByFilter cancels a group's pending jobs, perhaps only on one channel. Only the whole group includes its scheduled items.
func (r *runner) cancelByFilter(ctx context.Context, s step) error {
	const selected = `
		select n.id from @notifications n
		 where n.tenant = $1 and n.group_name = $2 and $3 in ('', n.channel)
		   and (not $4 or exists (select from @notification_queue q where q.id = n.id and q.status = 0))`
	matching := func(pending bool) ([]uuid.UUID, error) {
		rows, _ := r.db.Pool.Query(ctx, r.qualify(selected), s.text("tenant"), s.text("group"), s.text("channel"), pending)
		return pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	}
	racing := r.mark().running
	pending, err := matching(true)
	if err != nil {
		return err
	}
	p := notifyq.CancelParams{Filter: notifyq.ListParams{Group: s.text("group"), Channel: notifyq.Channel(s.text("channel"))}, Operation: op}
	for more := true; more; more = p.Filter.Cursor != "" {
		done, err := r.client(s).CancelMany(ctx, p)
		if err != nil {
			return err
		}
		p.Filter.Cursor = done.Next
	}
	perhaps := slices.Clone(pending)
	if racing { // it skips the jobs that are claimed
		pending = nil
		if perhaps, err = matching(false); err != nil {
			return err
		}
	}
	for _, req := range filter(r.requests, func(req *request) bool { return slices.Contains(perhaps, req.id) }) {
		perhaps = append(perhaps, req.fallbackID)
	}
	r.withdraw(pending, perhaps...)
	if !s.has("channel") {
		r.dropScheduled(s, false)
	}
	return nil
}

// bulkSize is enough for some of the names to share a lock, if there were only a thousand locks.
const bulkSize = 40

// retractInBulk retracts in a transaction with many other keys. Meanwhile, open transactions of the same tenant and of another one
// send unrelated notices. All run in one goroutine, so none may wait for another.
func (r *runner) retractInBulk(ctx context.Context, notice step, what users.Retraction) (done users.Retracted, err error) {
	unrelated, err := r.db.Pool.Begin(ctx)
	if err != nil {
		return done, err
	}
	defer unrelated.Rollback(ctx) //nolint:errcheck // its notices are not in the ledger
	tenants := []string{notice.text("tenant"), "other"}
	err = dbpool.RetryConflicts(ctx, func() error {
		return pgx.BeginFunc(ctx, r.db.Pool, func(tx pgx.Tx) (err error) {
			client := r.usersOf(userOf(notice)).In(tx)
			for i := range bulkSize {
				invoice := users.Notice{Key: fmt.Sprint("invoice-", i), Group: fmt.Sprint("account-", i), Category: notice.text("category")}
				if !r.setup.has("no-templates") {
					invoice.Template = "notice"
				}
				if _, err = r.usersOf(user{tenant: tenants[i%2]}).In(unrelated).Notify(ctx, invoice); err != nil {
					return err
				}
				if _, err = client.Retract(ctx, users.Retraction{Key: fmt.Sprint("spam-", i)}); err != nil {
					return err
				}
			}
			done, err = client.Retract(ctx, what)
			return err
		})
	})
	r.reach("notices are retracted in bulk")
	return done, err
}
