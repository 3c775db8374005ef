package users

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// A fanOut is one transaction of Notify. Its number of statements does not depend on the number of users, until the jobs
// exceed one batch.
type fanOut struct {
	c           *Client
	q           store.Querier
	n           *Notice
	fingerprint []byte

	now       time.Time // by the database clock
	category  Category
	essential bool
	chosen    map[uuid.UUID]choices // by ref
	known     map[string]*addressee
	fresh     []*addressee // those who have not had the notice, in the order of their IDs
	reused    bool         // somebody had a different notice with the key
	replaces  bool         // it is the first call of a notice with Replace
	outdated  bool         // a newer notice has replaced it
	payloads  payloads

	jobIDs, fallbackIDs []uuid.UUID
	sets                []*fallbackSet
	rejected            int // contacts that the client's validators refused
}

// An addressee is a known user of a notice.
type addressee struct {
	User
	ref      uuid.UUID
	contacts []contact // newest first
	replayed bool

	notice            uuid.UUID
	sendAt, expiresAt time.Time
	dueAt             time.Time
	item              []byte // for the inbox
	jobs              []plannedJob
	numbered          int // jobs that have been given a key
	reached           bool
}

func (f *fanOut) run(ctx context.Context) error {
	err := f.load(ctx)
	if err == nil {
		err = f.addVersion(ctx)
	}
	if err == nil && (len(f.fresh) > 0 || f.replaces) { // expand also validates the times
		err = f.expand(ctx)
	}
	if err == nil && f.replaces {
		err = f.replaceGroup(ctx)
	}
	return err
}

// expand stores the jobs and inbox items of the users who have not had the notice.
func (f *fanOut) expand(ctx context.Context) error {
	f.payloads = payloads{notice: f.n, set: f.c.cfg.Templates}
	if err := f.checkTimes(); err != nil {
		return err
	}
	if err := f.payloads.check(&f.category, f.fresh); err != nil {
		return err
	}
	if err := f.loadChoices(ctx); err != nil {
		return err
	}
	for _, a := range f.fresh {
		if err := f.plan(a); err != nil {
			return err
		}
	}
	// A user who gets nothing has no record, so a repeat tries them again.
	f.fresh = slices.DeleteFunc(f.fresh, func(a *addressee) bool { return !a.reached && len(a.jobs) == 0 })
	if len(f.fresh) == 0 {
		return nil
	}
	if err := f.record(ctx); err != nil || len(f.fresh) == 0 {
		return err
	}
	var items int64
	for _, a := range f.fresh {
		if a.item != nil {
			items++
		}
	}
	if err := f.c.inboxCaps.check(ctx, f.c, f.q, items); err != nil {
		return err
	}
	return f.schedule(ctx)
}

const (
	noticeCategorySQL = `
select statement_timestamp(), c.definition::text, exists (` + essentialNamesSQL + `) from @user_categories c where c.name = any($1::text[])`

	addresseesSQL = `
select u.id, u.ref, u.name, u.locale, u.time_zone, ` + contactsSQL + `,
       (select n.fingerprint from @user_notices n where n.tenant = u.tenant and n.ref = u.ref and n.key = $3)
  from unnest($2::text[]) x (id)
 cross join lateral (select * from @users u where u.tenant = $1 and u.id = x.id and not u.erasing for key share) u`
)

// load reads the category and locks the users.
func (f *fanOut) load(ctx context.Context) error {
	c := f.c
	var definition string
	err := c.query(ctx, f.q, noticeCategorySQL, []any{[]string{f.n.Category}}, []any{&f.now, &definition, &f.essential}, func() error {
		return json.Unmarshal([]byte(definition), &f.category)
	})
	if err != nil {
		return err
	}
	f.known = make(map[string]*addressee, len(f.n.To))
	var row addressee
	var contacts []string
	var earlier []byte
	targets := []any{&row.ID, &row.ref, &row.Name, &row.Locale, &row.TimeZone, &contacts, &earlier}
	ids := slices.Compact(slices.Sorted(slices.Values(f.n.To)))
	err = c.query(ctx, f.q, addresseesSQL, []any{c.tenant, ids, f.n.Key}, targets, func() error {
		a := row
		a.contacts, a.replayed, f.known[a.ID] = parseContacts(contacts), earlier != nil, &a
		if !a.replayed {
			f.fresh = append(f.fresh, &a)
		} else if !bytes.Equal(earlier, f.fingerprint) {
			f.reused = true
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case f.reused:
		return notifyq.ErrKeyReused
	case definition != "":
	case len(f.fresh) == len(f.known):
		return invalid("Category", "must be declared before it is used")
	default: // a repeat after the category was deleted
		f.fresh = nil
	}
	return nil
}

func (f *fanOut) loadChoices(ctx context.Context) (err error) {
	if f.essential {
		return nil
	}
	refs := make([]uuid.UUID, len(f.fresh))
	for i, a := range f.fresh {
		refs[i] = a.ref
	}
	f.chosen, err = f.c.loadChoices(ctx, f.q, refs...)
	return err
}

// checkTimes applies the rules that a replay is exempt from, because they depend on the clock or the category.
func (f *fanOut) checkTimes() error {
	n := f.n
	switch {
	case !n.Local && !n.ExpiresAt.IsZero() && !n.ExpiresAt.After(f.now):
		return invalid("ExpiresAt", "must be in the future")
	case n.Sensitive || f.category.via(Inbox) == nil || n.SendAt.IsZero():
	case n.Local || n.SendAt.After(f.now.Add(time.Minute)): // the caller's clock may be ahead
		return invalid("SendAt", "cannot be used with a category that has the channel INBOX, whose items appear at once")
	}
	return nil
}

// plan chooses a user's jobs and renders the inbox item.
func (f *fanOut) plan(a *addressee) (err error) {
	a.notice, a.dueAt = noticeID(f.now), f.now
	if a.sendAt, a.expiresAt = f.n.timesIn(a.TimeZone); !a.sendAt.After(f.now) {
		a.sendAt = time.Time{}
	}
	for i := range f.category.Via {
		switch via := &f.category.Via[i]; {
		case via.Channel != Inbox:
			f.planJobs(a, via)
		case !f.n.Sensitive && f.allows(a, Inbox):
			a.item, err = f.payloads.item(&a.User)
			a.reached = a.item != nil
		}
	}
	return err
}

func (f *fanOut) allows(a *addressee, channel notifyq.Channel) bool {
	return f.essential || f.chosen[a.ref].allow(f.n.Category, f.category.via(channel), channel)
}

// noticeID returns a UUIDv7 with the database's time in microseconds, so that the inbox's order does not depend on callers' clocks.
func noticeID(now time.Time) uuid.UUID {
	id, micros := uuid.New(), uint64(now.UnixMicro())
	binary.BigEndian.PutUint64(id[:], micros/1000<<16|0x7000|micros%1000<<2)
	return id
}

const (
	// A conflict waits for the other transaction, so of concurrent repeats only one stores jobs.
	recordNoticesSQL = `
insert into @user_notices (tenant, key, category, fingerprint, created_at, ref, id, due_at, content)
select $1::text, $2::text, $3::text, $4::bytea, $5::timestamptz, x.ref::uuid, x.id::uuid, x.due_at::timestamptz, nullif(x.content, '')::jsonb
  from unnest($6::text[], $7::text[], $8::text[], $9::text[]) x (ref, id, due_at, content)
on conflict (tenant, ref, key) do nothing
returning ref`

	keyReusedSQL = `
select true from unnest($2::text[]) x (ref)
 cross join lateral (select n.fingerprint from @user_notices n where n.tenant = $1 and n.ref = x.ref::uuid and n.key = $3 offset 0) n
 where n.fingerprint <> $4 limit 1`
)

// record stores the replay records and inbox items. It drops the users whom a concurrent call has notified.
func (f *fanOut) record(ctx context.Context) error {
	c := f.c
	var rows columns
	lost := make(map[string]bool, len(f.fresh))
	for _, a := range f.fresh {
		rows.add(a.ref.String(), a.notice.String(), a.dueAt.UTC().Format(time.RFC3339Nano), string(a.item))
		lost[a.ref.String()] = true
	}
	var ref string
	err := c.query(ctx, f.q, recordNoticesSQL, rows.args(c.tenant, f.n.Key, f.n.Category, f.fingerprint, f.now), []any{&ref}, func() error {
		delete(lost, ref)
		return nil
	})
	if err != nil || len(lost) == 0 {
		return err
	}
	f.fresh = slices.DeleteFunc(f.fresh, func(a *addressee) bool {
		a.replayed = lost[a.ref.String()]
		return a.replayed
	})
	err = c.query(ctx, f.q, keyReusedSQL, []any{c.tenant, slices.Collect(maps.Keys(lost)), f.n.Key, f.fingerprint}, []any{&f.reused}, nil)
	if err == nil && f.reused {
		return notifyq.ErrKeyReused
	}
	return err
}

// result lists the users in the order of Notice.To, and logs those who point to a mistake.
func (f *fanOut) result(ctx context.Context) Result {
	r, listed, unknown := Result{Jobs: f.jobIDs}, make(map[string]bool, len(f.n.To)), 0
	for _, id := range f.n.To {
		switch a := f.known[id]; {
		case listed[id]:
		case a == nil:
			r.Unreached, unknown = append(r.Unreached, id), unknown+1
		case a.replayed:
			r.Replayed = append(r.Replayed, id)
		case !a.reached:
			r.Unreached = append(r.Unreached, id)
		}
		listed[id] = true
	}
	for _, g := range f.payloads.warnings {
		f.c.core.Log.WarnContext(ctx, "notice.incomplete", "tenant", f.c.tenant, "category", f.n.Category, "channel", g.channel, "reason", g.reason)
	}
	if unknown > 0 || f.rejected > 0 {
		f.c.core.Log.WarnContext(ctx, "notice.unreached", "tenant", f.c.tenant, "category", f.n.Category, "unknownUsers", unknown,
			"invalidContacts", f.rejected)
	}
	return r
}
