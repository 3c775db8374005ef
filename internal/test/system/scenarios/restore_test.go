package scenarios

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// addBackup takes a backup in most scripts. A purge would delete the events that a receiver already has.
func (g *generator) addBackup() {
	if g.IntN(3) > 0 && !slices.ContainsFunc(g.script, func(s step) bool { return s.verb == "purge" }) {
		g.script = slices.Insert(g.script, len(g.script)-g.IntN(len(g.script)*2/3+1), newStep("backup"))
	}
}

// backUp uses one statement, because workers may be running.
func (r *runner) backUp(ctx context.Context, _ step) error {
	var tables []string
	for _, table := range schema.Tables() {
		tables = append(tables, "array(select x from @"+table+" x)::text")
	}
	return r.db.Pool.QueryRow(ctx, r.qualify("select array["+strings.Join(tables, ", ")+"]")).Scan(&r.backup)
}

// fate is the state of a job, or of an item's digest.
type fate struct {
	ID                                         uuid.UUID
	Key                                        string
	Queued, Sent, Proven, Ambiguous, Cancelled bool
}

func (r *runner) fates(ctx context.Context) ([]fate, error) {
	rows, _ := r.db.Pool.Query(ctx, r.qualify(`
		select n.id, n.idempotency_key, o.id is null, (o.status = 2) is true,
		       exists (select from @notification_attempts a where a.id = o.id and a.effect = 'sent'),
		       (o.reason = 'ambiguous' and n.on_ambiguous & 1 = 1) is true, (o.status = 5 and o.private_reason is not null and n.request_outcome = 'cancelled') is true
		  from @notifications n left join @notification_outcomes o on o.id = coalesce(n.digest_id, n.id)`))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[fate])
}

// checkRestore restores the backup after the script has ended, and replays all events.
func (r *runner) checkRestore(ctx context.Context) (found []violation, err error) {
	if err := r.stop(); err != nil {
		return nil, err
	}
	events, err := r.store.ClaimEvents(ctx, r.db.Pool, store.Claimant{Token: uuid.New(), Worker: "relay", Lease: time.Hour}, store.Cursor{}, 10_000, 1<<24)
	var bodies bytes.Buffer
	for _, e := range events {
		bodies.Write(e.Body)
	}
	before, readErr := r.fates(ctx)
	if err = cmp.Or(err, readErr); err != nil || len(events) == 0 {
		return nil, err
	}
	var restore strings.Builder
	for i, table := range schema.Tables() {
		fmt.Fprintf(&restore, "delete from %[1]s; insert into %[1]s overriding system value select * from unnest($q$%s$q$::%[1]s[]);", r.qualify("@"+table), r.backup[i])
	}
	if _, err := r.db.Pool.Exec(ctx, restore.String()); err != nil {
		return nil, err
	}
	if _, err := r.app.Replay(ctx, notifyq.ReplayParams{Events: &bodies}); err != nil {
		return nil, err
	}
	after, err := r.fates(ctx)
	for _, is := range after {
		for _, was := range filter(before, func(f fate) bool { return f.ID == is.ID }) {
			if was.Sent && !is.Sent || is.Sent && !was.Sent && !was.Proven || is.Queued && (was.Ambiguous || was.Cancelled) {
				found = append(found, violation{"restore", fmt.Sprintf("%s was %+v, but is %+v after the replay", is.Key, was, is)})
			}
		}
	}
	return found, err
}
