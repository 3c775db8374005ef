package users

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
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
	secrets     []byte // an unkeyed hash of sensitive contents, which must not be stored

	now       time.Time // by the database clock
	category  Category
	essential bool
	chosen    map[uuid.UUID]choices // by ref
	known     map[string]*addressee
	fresh     []*addressee // those who have not had the notice, in the order of their IDs
	reused    bool         // somebody had a different notice with the key
	replaces  bool         // it is the first call of a notice with Replace
	outdated  bool         // a newer notice has replaced it
	retracted bool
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
	hash     []byte // see sensitiveHash

	notice            uuid.UUID
	sendAt, expiresAt time.Time
	createdAt, dueAt  time.Time
	item              []byte // for the inbox
	jobs              []plannedJob
	numbered          int // jobs that have been given a key
	reached           bool

	channels map[notifyq.Channel]skip
	unserved []notifyq.Channel // of the contacts for which the notice has no payload
	refused  []notifyq.Channel // of the contacts that a validator refused
}

// unreachedMark follows the key of a record whose user got nothing. No release takes that for a replay, so a repeat tries the user
// again. Unlike a table of its own, the row is also erased and purged by earlier releases.
// A checksum comes after it, so that a repeat that is skipped for other reasons gets its own record.
const unreachedMark = "\n"

func (a *addressee) getsNothing() bool { return !a.reached && len(a.jobs) == 0 }

func (f *fanOut) run(ctx context.Context) error {
	err := f.checkRetracted(ctx)
	if err == nil {
		err = f.load(ctx)
	}
	if err != nil || f.retracted {
		return err
	}
	err = f.addVersion(ctx)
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
	if err := f.schedule(ctx); err != nil || f.rejected == 0 {
		return err
	}
	return f.recordRefusals(ctx)
}

const forgetNoticesSQL = `
delete from @user_notices n using unnest($1::text[], $2::text[], $3::text[]) x (tenant, ref, key)
 where n.tenant = any(array[x.tenant]) and n.ref = x.ref::uuid and n.key = x.key`

// recordRefusals replaces the records of the users whose contacts were refused.
func (f *fanOut) recordRefusals(ctx context.Context) error {
	f.fresh = slices.DeleteFunc(f.fresh, func(a *addressee) bool { return a.refused == nil })
	var rows columns
	for _, a := range f.fresh {
		rows.add(f.c.tenant, a.ref.String(), f.n.Key)
		a.jobs = nil
		for channel := range a.channels {
			if len(covered(channel, a.refused)) == max(len(a.on(channel)), 1) {
				a.channels[channel] = skipInvalid
			}
		}
	}
	if err := f.c.exec(ctx, f.q, forgetNoticesSQL, rows.args()...); err != nil {
		return err
	}
	return f.record(ctx)
}

const (
	noticeCategorySQL = `
select statement_timestamp(), c.definition::text, exists (` + essentialNamesSQL + `) from @user_categories c where c.name = any($1::text[])`

	addresseesSQL = `
select u.id, u.ref, u.name, u.locale, u.time_zone, u.secret, ` + contactsSQL + `, n.fingerprint, n.sensitive_hash
  from unnest($2::text[]) x (id)
 cross join lateral (select * from @users u where u.tenant = $1 and u.id = x.id and not u.erasing for key share) u
  left join lateral (select * from @user_notices n where n.tenant = u.tenant and n.ref = u.ref and n.key = $3 offset 0) n on true`
)

func (f *fanOut) loadCategory(ctx context.Context) (declared bool, err error) {
	var definition string
	err = f.c.query(ctx, f.q, noticeCategorySQL, []any{[]string{f.n.Category}}, []any{&f.now, &definition, &f.essential}, func() error {
		return json.Unmarshal([]byte(definition), &f.category)
	})
	return definition != "", err
}

// differs compares the notice with a user's record. Releases before 0.5.0 stored no hash of sensitive contents.
func (f *fanOut) differs(a *addressee, fingerprint, hash []byte) bool {
	return !bytes.Equal(fingerprint, f.fingerprint) || len(hash) > 0 && !bytes.Equal(hash, a.hash)
}

// load reads the category and locks the users.
func (f *fanOut) load(ctx context.Context) error {
	c := f.c
	declared, err := f.loadCategory(ctx)
	if err != nil {
		return err
	}
	f.known = make(map[string]*addressee, len(f.n.To))
	var row addressee
	var contacts []string
	var secret, earlier, hash []byte
	targets := []any{&row.ID, &row.ref, &row.Name, &row.Locale, &row.TimeZone, &secret, &contacts, &earlier, &hash}
	ids := slices.Compact(slices.Sorted(slices.Values(f.n.To)))
	err = c.query(ctx, f.q, addresseesSQL, []any{c.tenant, ids, f.n.Key}, targets, func() error {
		a := row
		a.contacts, a.replayed, f.known[a.ID] = parseContacts(contacts), earlier != nil, &a
		if a.hash = f.sensitiveHash(secret); !a.replayed {
			f.fresh = append(f.fresh, &a)
		} else if f.differs(&a, earlier, hash) {
			f.reused = true
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case f.reused:
		return notifyq.ErrKeyReused
	case declared:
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
	case f.category.via(Inbox) != nil && n.SendAt.After(f.now.Add(notifyq.Horizon)): // there may be no job to refuse it
		return invalid("SendAt", "must be at most 365 days ahead")
	}
	return nil
}

// plan chooses a user's jobs and renders the inbox item.
func (f *fanOut) plan(a *addressee) (err error) {
	a.notice, a.createdAt, a.dueAt, a.channels = noticeID(f.now), f.now, f.now, map[notifyq.Channel]skip{}
	if a.sendAt, a.expiresAt = f.n.timesIn(a.TimeZone); !a.sendAt.After(f.now) {
		a.sendAt = time.Time{}
	}
	for i := range f.category.Via {
		if via := &f.category.Via[i]; via.Channel == Inbox {
			a.channels[Inbox], err = f.planItem(a, via)
		} else {
			a.channels[via.Channel] = f.planJobs(a, via)
		}
	}
	return err
}

func (f *fanOut) allows(a *addressee, channel notifyq.Channel) bool {
	return f.essential || f.chosen[a.ref].allow(f.n.Category, f.category.via(channel), channel)
}

// whyOff tells a user's own choice from the default of an opt-in channel.
func (f *fanOut) whyOff(a *addressee, channel notifyq.Channel) skip {
	if f.chosen[a.ref].enabled(f.n.Category, channel, true) {
		return skipOptIn
	}
	return skipPreference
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
insert into @user_notices (tenant, category, fingerprint, key, group_name, ref, id, created_at, due_at, content, scheduled_content, sensitive_hash, channels)
select $1::text, $2::text, $3::bytea, x.key, x.group_name, x.ref::uuid, x.id::uuid, x.created_at::timestamptz, x.due_at::timestamptz,
       nullif(x.content, '')::jsonb, nullif(x.scheduled, '')::jsonb, decode(nullif(x.hash, ''), 'hex'), x.channels::jsonb
  from unnest($4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::text[], $13::text[])
       x (key, group_name, ref, id, created_at, due_at, content, scheduled, hash, channels)
on conflict (tenant, ref, key) do nothing
returning ref`

	earlierNoticesSQL = `
select x.ref, n.fingerprint, n.sensitive_hash from unnest($2::text[]) x (ref)
 cross join lateral (select * from @user_notices n where n.tenant = $1 and n.ref = x.ref::uuid and n.key = $3 offset 0) n`
)

// record stores the replay records and inbox items. It drops the users who get nothing, or whom a concurrent call has notified.
func (f *fanOut) record(ctx context.Context) error {
	c := f.c
	var rows columns
	lost := make(map[string]*addressee, len(f.fresh))
	for _, a := range f.fresh {
		shown, scheduled := string(a.item), ""
		if a.createdAt.After(f.now) {
			shown, scheduled = "", shown
		}
		channels, _ := json.Marshal(a.channels) // strings cannot fail
		key, group, hash := fmt.Sprintf("%s%s%08x", f.n.Key, unreachedMark, crc32.ChecksumIEEE(channels)), "", ""
		if !a.getsNothing() {
			key, group, hash, lost[a.ref.String()] = f.n.Key, f.n.Group, hex.EncodeToString(a.hash), a
		}
		rows.add(key, group, a.ref.String(), a.notice.String(), a.createdAt.UTC().Format(time.RFC3339Nano), a.dueAt.UTC().Format(time.RFC3339Nano),
			shown, scheduled, hash, string(channels))
	}
	f.fresh = slices.DeleteFunc(f.fresh, (*addressee).getsNothing)
	var ref string
	err := c.query(ctx, f.q, recordNoticesSQL, rows.args(c.tenant, f.n.Category, f.fingerprint), []any{&ref}, func() error {
		delete(lost, ref)
		return nil
	})
	if err != nil || len(lost) == 0 {
		return err
	}
	f.fresh = slices.DeleteFunc(f.fresh, func(a *addressee) bool {
		a.replayed = lost[a.ref.String()] != nil
		return a.replayed
	})
	var earlier, hash []byte
	err = c.query(ctx, f.q, earlierNoticesSQL, []any{c.tenant, slices.Collect(maps.Keys(lost)), f.n.Key}, []any{&ref, &earlier, &hash}, func() error {
		f.reused = f.reused || f.differs(lost[ref], earlier, hash)
		return nil
	})
	if err == nil && f.reused {
		return notifyq.ErrKeyReused
	}
	return err
}

// result lists the users in the order of Notice.To, and logs those who point to a mistake.
func (f *fanOut) result(ctx context.Context) Result {
	r, listed, unknown := Result{Jobs: f.jobIDs, Retracted: f.retracted}, make(map[string]bool, len(f.n.To)), 0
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
