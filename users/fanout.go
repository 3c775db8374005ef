package users

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/core"
	"github.com/notifyq/notifyq/internal/store"
)

// A fanOut is one transaction of Notify. Its number of statements does not depend on the number of users, until the jobs
// exceed one batch.
type fanOut struct {
	c           *Client
	q           *store.Unit
	n           *Notice
	fingerprint []byte
	secrets     []byte      // an unkeyed hash of sensitive contents, which must not be stored
	contended   bool        // an earlier attempt ended with errRaced
	full        []store.Cap // the caps that refused earlier attempts

	now        time.Time // by the database clock
	category   Category
	essential  bool
	policyZone string                // for inbox items
	chosen     map[uuid.UUID]choices // by ref
	known      map[string]*addressee
	fresh      []*addressee // those who have not had the notice, in the order of their IDs
	reused     bool         // somebody had a different notice with the key
	replaces   bool         // it is the first call of a notice with Replace
	outdated   bool         // a newer notice has replaced it
	retracted  bool         // stays right until the transaction ends
	paused     bool         // its group is paused
	raced      bool         // see errRaced
	inboxCap   int64
	payloads   payloads
	digests    chosenDigests

	expireAfter time.Duration // see loadExpiry

	jobIDs      []uuid.UUID
	fallbackIDs []uuid.UUID
	sets        []*fallbackSet
	rejected    int // contacts that the client's validators refused
}

// An addressee is a known user of a notice.
type addressee struct {
	User
	ref      uuid.UUID
	contacts []contact // newest first
	replayed bool
	moved    bool   // has past addresses
	hash     []byte // see sensitiveHash

	notice    uuid.UUID
	sendAt    time.Time
	expiresAt time.Time
	createdAt time.Time
	dueAt     time.Time
	item      []byte // for the inbox
	jobs      []plannedJob
	numbered  int // jobs that have been given a key
	reached   bool

	channels map[notifyq.Channel]skip
	unserved []notifyq.Channel // of the contacts for which the notice has no payload
	refused  []notifyq.Channel // of the contacts that a validator refused
}

// unreachedSuffix follows the key of a record whose user got nothing. That is not a replay, so a repeat tries the user again.
// A checksum comes after it, so that a repeat that is skipped for other reasons gets its own record.
const unreachedSuffix = "\n"

func (a *addressee) getsNothing() bool { return !a.reached && len(a.jobs) == 0 }

func (f *fanOut) run(ctx context.Context) error {
	if err := f.load(ctx); err != nil {
		return err
	}
	if f.retracted {
		return nil
	}

	if f.q.OldSnapshot {
		f.probeTombstones()
	}

	if err := f.addVersion(ctx); err != nil {
		return err
	}

	if len(f.fresh) > 0 || f.replaces { // expand also validates the times
		if err := f.expand(ctx); err != nil {
			return err
		}
	}

	if f.replaces {
		return f.replaceGroup(ctx)
	}
	return nil
}

// expand stores the jobs and inbox items of the users who have not had the notice.
func (f *fanOut) expand(ctx context.Context) error {
	f.payloads = payloads{
		notice: f.n,
		set:    f.c.cfg.Templates,
		tenant: f.c.tenant,
		zone:   f.policyZone,
		limit:  f.c.queue.PayloadLimit,
	}

	if err := f.narrow(); err != nil {
		return err
	}

	if err := f.checkTimes(); err != nil {
		return err
	}
	if err := f.payloads.check(&f.category, f.fresh); err != nil {
		return err
	}

	if err := f.loadChoices(ctx); err != nil {
		return err
	}
	if err := f.loadFrequencies(ctx); err != nil {
		return err
	}
	if err := f.loadExpiry(ctx); err != nil {
		return err
	}
	if err := f.loadQuietPeriods(ctx); err != nil {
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

	return f.store(ctx)
}

// errRaced undoes an attempt that stored jobs for a user whom a concurrent call has notified.
var errRaced = errors.New("a concurrent call stored the notice")

// maxOptimistic is the largest audience whose records and jobs share a round trip. A larger one costs too much to store twice, so
// its jobs are only built while the server stores its records.
const maxOptimistic = 20

// store writes what plan has chosen.
func (f *fanOut) store(ctx context.Context) error {
	writeErr := f.writeRecordsAndJobs(ctx)

	// The records are still deferred if there was no job. They are needed even after an error, to detect a race: that makes
	// the call a replay, which is exempt from refusals.
	flushErr := f.q.Flush(ctx)
	if f.raced {
		return errRaced
	}
	if err := cmp.Or(writeErr, flushErr); err != nil {
		return err
	}

	if f.rejected > 0 {
		return f.recordRefusals(ctx)
	}
	return nil
}

func (f *fanOut) writeRecordsAndJobs(ctx context.Context) error {
	switch {
	case f.contended:
		if err := f.record(ctx); err != nil {
			return err
		}
	case len(f.fresh) <= maxOptimistic:
		f.deferRecords()
	default:
		f.deferRecords()
		if err := f.q.Start(ctx); err != nil {
			return err
		}
	}

	var items int64
	for _, a := range f.fresh {
		if a.item != nil {
			items++
		}
	}
	if err := f.c.inboxCaps.check(ctx, f.c, f.q, f.inboxCap, items); err != nil {
		return err
	}

	return f.schedule(ctx)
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
			refused := len(covered(channel, a.refused))
			contacts := len(a.on(channel))
			if refused == max(contacts, 1) {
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

	// audienceSQL is all that most notices need to read. It returns a row for each known user, or one with an empty ID.
	audienceSQL = `
select statement_timestamp(), h.*, coalesce(u.id, ''), u.ref, coalesce(u.name, ''), coalesce(u.locale, ''), coalesce(u.time_zone, ''),
       u.secret, n.fingerprint, n.sensitive_hash, ` + contactsSQL + `,
       ` + chosenSQL + `,
       exists (select from @user_contacts k where k.tenant = u.tenant and k.ref = u.ref and k.removed_at is not null and not k.device offset 0)
  from (select exists (select from @tenant_purges p where $1::text <> '' and p.tenant = $1 and p.finished_at is null) as purging,
               exists (select from @user_notices m where m.tenant = $1 and m.ref = $5::uuid and m.key || '' = any($6::text[])) as retracted,
               coalesce((select c.definition::text from @user_categories c where c.name = $4::text), '') as definition,
               exists (select from @category_policies p where p.category = $4 and ` + isEssentialSQL + `) as essential,
               coalesce((select p.rules ->> 'timeZone' from @category_policies p
                          where p.override = any(array[false, true]) and p.tenant = any(array['', $1]) and p.category = $4
                            and (not p.override or p.tenant = $1)
                          order by (` + isEssentialSQL + `) is true desc, p.override desc limit 1), '') as policy_zone,
               ` + inboxCapSQL + ` as inbox_cap,
               $7::text <> '' and exists (select from @groups g
                                           where g.tenant = any(array[$1, chr(10)]) and g.name = $7 and g.paused_at is not null) as paused
        offset 0) h
  left join lateral (
      select u.* from unnest($2::text[]) x (id)
       cross join lateral (select * from @users u where not h.purging and u.tenant = $1 and u.id = x.id and not u.erasing for key share) u
      offset 0) u on true
  left join lateral (select * from @user_notices n where n.tenant = u.tenant and n.ref = u.ref and n.key = $3 offset 0) n on true`
)

func (f *fanOut) loadCategory(ctx context.Context) error {
	var definition string
	names := []string{f.n.Category}
	targets := []any{&f.now, &definition, &f.essential}
	return f.c.query(ctx, f.q, noticeCategorySQL, []any{names}, targets, func() error {
		return json.Unmarshal([]byte(definition), &f.category)
	})
}

// differs compares the notice with a user's record. Releases before 0.5.0 stored no hash of sensitive contents.
func (f *fanOut) differs(a *addressee, fingerprint, hash []byte) bool {
	return !bytes.Equal(fingerprint, f.fingerprint) || (len(hash) > 0 && !bytes.Equal(hash, a.hash))
}

// load reads the category and locks the users. Its snapshot is taken after sharedLock.
func (f *fanOut) load(ctx context.Context) error {
	f.known = make(map[string]*addressee, len(f.n.To))
	f.chosen = map[uuid.UUID]choices{}

	var row addressee
	var purging bool
	var definition string
	var contacts, preferences []string
	var secret, earlier, hash []byte

	targets := []any{
		&f.now,
		&purging,
		&f.retracted,
		&definition,
		&f.essential,
		&f.policyZone,
		&f.inboxCap,
		&f.paused,
		&row.ID,
		&row.ref,
		&row.Name,
		&row.Locale,
		&row.TimeZone,
		&secret,
		&earlier,
		&hash,
		&contacts,
		&preferences,
		&row.moved,
	}

	tombstones := f.n.tombstones()
	tombstoneRef := tombstones[0][0]
	tombstoneKeys := tombstones[1]
	args := []any{f.c.tenant, distinct(f.n.To), f.n.Key, f.n.Category, tombstoneRef, tombstoneKeys, f.n.Group}

	err := f.c.query(ctx, f.q, audienceSQL, args, targets, func() error {
		if row.ID == "" {
			return nil
		}

		a := row
		f.chosen[a.ref] = parseChoices(preferences)
		a.contacts = parseContacts(contacts)
		a.replayed = earlier != nil
		f.known[a.ID] = &a

		a.hash = f.sensitiveHash(secret)
		if !a.replayed {
			f.fresh = append(f.fresh, &a)
		} else if f.differs(&a, earlier, hash) {
			f.reused = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	switch {
	case purging:
		return store.ErrTenantPurging
	case f.reused:
		return notifyq.ErrKeyReused
	case definition != "":
		return json.Unmarshal([]byte(definition), &f.category)
	case len(f.fresh) == len(f.known):
		return invalid("Category", "must be declared before it is used")
	}

	// This is a repeat after the category was deleted.
	f.fresh = nil
	return nil
}

// loadChoices completes the choices of users who may have unsubscribed at a past address.
func (f *fanOut) loadChoices(ctx context.Context) error {
	var refs []uuid.UUID
	for _, a := range f.fresh {
		if a.moved {
			refs = append(refs, a.ref)
		}
	}

	if f.essential || refs == nil {
		return nil
	}

	chosen, err := f.c.loadChoices(ctx, f.q, refs...)
	if err != nil {
		return err
	}

	maps.Copy(f.chosen, chosen)
	return nil
}

// narrow hides the contacts that Notice.Channels does not select.
func (f *fanOut) narrow() error {
	if f.n.Channels == nil {
		return nil
	}

	used := f.category.channelNames()
	for i, channel := range f.n.Channels {
		if f.category.via(channel) == nil && len(covered(channel, used)) == 0 {
			return invalid(fmt.Sprintf("Channels[%d]", i), fmt.Sprintf("must be one of the category's channels, %v", used))
		}
	}

	for _, a := range f.fresh {
		a.contacts = slices.DeleteFunc(a.contacts, func(c contact) bool { return !f.n.reaches(c.channel) })
	}
	return nil
}

// checkTimes applies the rules that a replay is exempt from, because they depend on the clock or the category.
func (f *fanOut) checkTimes() error {
	n := f.n
	if !n.Local && !n.ExpiresAt.IsZero() && !n.ExpiresAt.After(f.now) {
		return invalid("ExpiresAt", "must be in the future")
	}

	// A notice for the inbox may have no job that would refuse the time.
	usesInbox := f.category.via(Inbox) != nil && n.uses(Inbox)
	if usesInbox && n.SendAt.After(f.now.Add(notifyq.Horizon)) {
		return invalid("SendAt", "must be at most 365 days ahead")
	}

	return nil
}

// plan chooses a user's jobs and renders the inbox item.
func (f *fanOut) plan(a *addressee) error {
	a.notice = noticeID(f.now)
	a.createdAt = f.now
	a.dueAt = f.now
	a.channels = map[notifyq.Channel]skip{}

	a.sendAt, a.expiresAt = f.n.timesIn(a.TimeZone)
	if !a.sendAt.After(f.now) {
		a.sendAt = time.Time{}
	}

	for i := range f.category.Via {
		via := &f.category.Via[i]
		switch {
		case via.Channel != Inbox:
			a.channels[via.Channel] = f.planJobs(a, via)
		case f.n.uses(Inbox):
			skipped, err := f.planItem(a, via)
			if err != nil {
				return err
			}
			a.channels[Inbox] = skipped
		}
	}

	for via, channel := range f.category.channels() {
		_, planned := a.channels[via.Fallback]
		stoppedFallback := via.Fallback != "" && f.n.uses(via.Fallback) && !planned // only its primary has the reason
		if !f.n.uses(channel) && !stoppedFallback {
			a.channels[channel] = skipNotSelected
		}
	}

	if a.item != nil && f.avoids(store.CapInboxItems) {
		f.dropItem(a)
	}
	return nil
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
	const version7 = 0x7000

	micros := uint64(now.UnixMicro())
	millis := micros / 1000
	fraction := (micros % 1000) << 2 // fills the 12 bits after the version

	id := uuid.New()
	binary.BigEndian.PutUint64(id[:], millis<<16|version7|fraction)
	return id
}

const (
	// A conflict waits for the other transaction, so of concurrent repeats only one stores jobs.
	recordNoticesSQL = `
insert into @user_notices (tenant, category, fingerprint, key, group_name, ref, id, created_at, due_at, content, scheduled_content, sensitive_hash, channels,
                           stored_at, expires_at)
select $1::text, $2::text, $3::bytea, x.key, x.group_name, x.ref::uuid, x.id::uuid, x.created_at::timestamptz, x.due_at::timestamptz,
       nullif(x.content, '')::jsonb, nullif(x.scheduled, '')::jsonb, decode(nullif(x.hash, ''), 'hex'), x.channels::jsonb,
       case when x.scheduled <> '' then statement_timestamp() end, nullif(x.expires_at, '')::timestamptz
  from unnest($4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::text[], $13::text[],
              $14::text[])
       x (key, group_name, ref, id, created_at, due_at, content, scheduled, hash, channels, expires_at)
on conflict (tenant, ref, key) do nothing
returning ref`

	earlierNoticesSQL = `
select x.ref, n.fingerprint, n.sensitive_hash from unnest($2::text[]) x (ref)
 cross join lateral (select * from @user_notices n where n.tenant = $1 and n.ref = x.ref::uuid and n.key = $3 offset 0) n`
)

// deferRecords queues the replay records and inbox items, and drops the users who get nothing. Once the statement has run, lost
// has the users whom a concurrent call has notified, by ref.
func (f *fanOut) deferRecords() (lost map[string]*addressee) {
	var rows columns
	lost = make(map[string]*addressee, len(f.fresh))
	for _, a := range f.fresh {
		f.addRecord(&rows, a)
		if !a.getsNothing() {
			lost[a.ref.String()] = a
		}
	}
	f.fresh = slices.DeleteFunc(f.fresh, (*addressee).getsNothing)

	args := rows.args(f.c.tenant, f.n.Category, f.fingerprint)
	f.q.Defer(f.c.qualify(recordNoticesSQL), args, func(stored pgx.Rows) error {
		refs, err := pgx.CollectRows(stored, pgx.RowTo[string])
		if err != nil {
			return err
		}

		for _, ref := range refs {
			delete(lost, ref)
		}

		f.raced = len(lost) > 0
		if f.raced && !f.contended {
			return errRaced
		}
		return nil
	})

	return lost
}

// addRecord adds a user's row for recordNoticesSQL.
func (f *fanOut) addRecord(rows *columns, a *addressee) {
	var shown, scheduled string
	if a.createdAt.After(f.now) || f.paused {
		scheduled = string(a.item)
	} else {
		shown = string(a.item)
	}

	channels, _ := json.Marshal(a.channels) // strings cannot fail

	var key, group, hash string
	if a.getsNothing() {
		key = fmt.Sprintf("%s%s%08x", f.n.Key, unreachedSuffix, crc32.ChecksumIEEE(channels))
	} else {
		key = f.n.Key
		group = f.n.Group
		hash = hex.EncodeToString(a.hash)
	}

	rows.add(
		key,
		group,
		a.ref.String(),
		a.notice.String(),
		a.createdAt.UTC().Format(time.RFC3339Nano),
		a.dueAt.UTC().Format(time.RFC3339Nano),
		shown,
		scheduled,
		hash,
		string(channels),
		f.itemExpiry(a),
	)
}

// record stores the records at once, and drops the users whom a concurrent call has notified.
func (f *fanOut) record(ctx context.Context) error {
	lost := f.deferRecords()
	if err := f.q.Flush(ctx); err != nil {
		return err
	}
	if !f.raced {
		return nil
	}

	f.raced = false
	f.fresh = slices.DeleteFunc(f.fresh, func(a *addressee) bool {
		a.replayed = lost[a.ref.String()] != nil
		return a.replayed
	})

	var ref string
	var earlier, hash []byte
	args := []any{f.c.tenant, slices.Collect(maps.Keys(lost)), f.n.Key}
	err := f.c.query(ctx, f.q, earlierNoticesSQL, args, []any{&ref, &earlier, &hash}, func() error {
		if f.differs(lost[ref], earlier, hash) {
			f.reused = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	if f.reused {
		return notifyq.ErrKeyReused
	}
	return nil
}

// result lists the users in the order of Notice.To, and logs those who point to a mistake. It adds the gaps to ctx's warnings.
func (f *fanOut) result(ctx context.Context) Result {
	r := Result{Jobs: f.jobIDs, Retracted: f.retracted}
	listed := make(map[string]bool, len(f.n.To))
	unknown := 0
	for _, id := range f.n.To {
		if listed[id] {
			continue
		}
		listed[id] = true

		a := f.known[id]
		switch {
		case a == nil:
			r.Unreached = append(r.Unreached, id)
			unknown++
		case a.replayed:
			r.Replayed = append(r.Replayed, id)
		case !a.reached:
			r.Unreached = append(r.Unreached, id)
		}
	}

	f.reportGaps(ctx)
	if unknown > 0 || f.rejected > 0 {
		f.c.core.Log.WarnContext(ctx, "notice.unreached",
			"tenant", f.c.tenant,
			"category", f.n.Category,
			"unknownUsers", unknown,
			"invalidContacts", f.rejected,
		)
	}

	return r
}

// reportGaps logs every gap, and adds the first maxGaps to ctx's warnings.
func (f *fanOut) reportGaps(ctx context.Context) {
	warnings := core.WarningsOf(ctx)
	gaps := f.payloads.warnings

	for i, g := range gaps {
		if i < maxGaps {
			warnings.Add(fmt.Sprintf("%s: %s.", g.channel, strings.TrimSuffix(g.reason, ".")))
		}

		f.c.core.Log.WarnContext(ctx, "notice.incomplete",
			"tenant", f.c.tenant,
			"category", f.n.Category,
			"channel", g.channel,
			"reason", g.reason,
		)
	}

	if len(gaps) > maxGaps {
		warnings.Add(fmt.Sprintf("The log has %d more as notice.incomplete.", len(gaps)-maxGaps))
	}
}

// adapt reports whether another attempt can succeed after err, and prepares it. Each cause is retried once.
func (f *fanOut) adapt(err error) bool {
	if errors.Is(err, errRaced) && !f.contended {
		f.contended = true
		return true
	}

	reached, ok := errors.AsType[*store.CapError](err)
	if !ok || !f.canAvoid(reached.Cap) {
		return false
	}

	f.full = append(f.full, reached.Cap)
	return true
}

// sensitiveHash covers the contents that the fingerprint omits, and is nil unless the notice is sensitive. Its key is the user's
// secret, which changes only at erasure.
func (f *fanOut) sensitiveHash(secret []byte) []byte {
	if f.secrets == nil {
		return nil
	}

	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte("sensitive notice\n" + f.n.Key + "\n"))
	mac.Write(f.secrets)
	return mac.Sum(nil)[:16]
}
