package users

import (
	"cmp"
	"context"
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
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A fanOut is one transaction of Notify. Its number of statements does not depend on the number of users, until the jobs
// exceed one batch.
type fanOut struct {
	client    *Client
	unit      *store.Unit
	given     *Notice     // as the caller gave it
	notice    *Notice     // see applyCategory
	contended bool        // an earlier attempt ended with errRaced
	fullCaps  []store.Cap // the caps that refused earlier attempts
	origin    origin

	signUpsStored bool  // an earlier attempt ended with errSignUps
	signUpErr     error // some of those users are above the cap

	expiredMeanwhile bool // an earlier attempt ended with errJobsExpired

	fingerprint        []byte
	formerFingerprints [][]byte // see differsFrom
	contentSum         []byte   // an unkeyed hash of sensitive contents, which must not be stored
	formerContentSum   []byte   // see jsonForm

	now        time.Time // by the database clock
	category   Category
	essential  bool
	policyZone string                        // for inbox items
	chosen     map[uuid.UUID]consent.Choices // by ref
	waiting    *waitingOptOuts               // set by the unit's first query; see sharedLock
	knownUsers map[string]*addressee
	toNotify   []*addressee // those who have not had the notice, in the order of their IDs
	blocked    []string     // the users for whom its key was retracted before they had it; they are not in knownUsers
	replaces   bool         // it is the first call of a notice with Replace
	outdated   skipReason   // its group was replaced or cancelled after it
	retracted  bool         // cannot change until the transaction ends; see sharedLock
	paused     bool         // its group is paused
	raced      bool         // see errRaced
	inboxCap   int64
	payloads   payloadBuilder
	digests    chosenDigests

	expireAfter time.Duration // the policy's expiry, if an inbox item or a chosen digest needs it

	// A notice with Replace cancels what was written before this request, if it has one; see deferFirstRequest.
	firstRequestID uuid.UUID
	firstWrittenAt time.Time

	seesRequests bool // the role may read the requests of notify_json
	related      store.RelatedRequests
	replayed     journal.RequestEvents // what had become of the notice before a restore
	expired      bool                  // a job has expired while its request waited; see errJobsExpired

	jobIDs          []uuid.UUID
	fallbackIDs     []uuid.UUID
	fallbackSets    []*fallbackSet
	refusedContacts int // contacts that the client's validators refused
}

// An addressee is a known user of a notice.
type addressee struct {
	User
	ref              uuid.UUID
	contacts         []contact // newest first
	replayed         bool
	hasPastAddresses bool // has past addresses
	secret           []byte
	earlier          record // if replayed

	noticeID  uuid.UUID
	sendAt    time.Time // zero unless it is ahead
	startsAt  time.Time // when the notice is due, or was due while its request waited
	expiresAt time.Time
	createdAt time.Time
	dueAt     time.Time
	item      []byte // for the inbox
	jobs      []plannedJob
	keyedJobs int // jobs that have been given a key
	reached   bool

	tails map[string]journal.Tail // see tailsOf

	// unpausedAt is when a job of the request was last sent to anybody before a restore, so no pause held the notice
	// then. It is zero if no job was sent.
	unpausedAt time.Time

	channels map[notifyq.Channel]skipReason
	unserved []notifyq.Channel // the channels of contacts for which the notice has no payload
	refused  []notifyq.Channel // the channels of contacts that a validator refused
	tooLong  []notifyq.Channel // those of refused for which the message was too long
}

// unreachedSuffix follows the key of a record whose user got nothing. That is not a replay, so a repeat tries the user again.
// A checksum comes after it, so that a repeat that is skipped for other reasons gets its own record.
const unreachedSuffix = "\n"

func (a *addressee) getsNothing() bool { return !a.reached && len(a.jobs) == 0 }

func (a *addressee) skipped(reason skipReason) bool {
	return slices.Contains(slices.Collect(maps.Values(a.channels)), reason)
}

// missingContactReason returns why the user has no usable contact on a channel, if they have none.
func (a *addressee) missingContactReason(channel notifyq.Channel) skipReason {
	switch {
	case a.contactsOn(channel) != nil:
		return notSkipped
	case len(coveredChannels(channel, a.unserved)) > 0:
		return skipNoContent
	}
	return skipNoContact
}

// contactsOn returns the contacts that a category's channel covers, newest first.
func (a *addressee) contactsOn(channel notifyq.Channel) []*contact {
	var found []*contact
	for i := range a.contacts {
		if covers(channel, a.contacts[i].channel) {
			found = append(found, &a.contacts[i])
		}
	}
	return found
}

func (f *fanOut) run(ctx context.Context) error {
	f.deferRelatedRequests()
	if err := f.loadAudience(ctx); err != nil {
		return err
	}
	if f.retracted {
		return nil
	}

	if err := f.checkSignUps(ctx); err != nil {
		return err
	}

	if f.unit.OldSnapshot {
		f.probeTombstones()
	}

	if err := f.addVersion(ctx); err != nil {
		return err
	}

	if len(f.toNotify) > 0 || f.replaces { // expand also validates the times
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
	f.payloads = payloadBuilder{
		notice:       f.notice,
		templates:    f.client.templatesFor(f.notice.Category, ""),
		tenant:       f.client.tenant,
		zone:         f.policyZone,
		payloadLimit: f.client.queue.PayloadLimit,
	}

	if err := f.dropUnselectedContacts(); err != nil {
		return err
	}

	if err := f.loadReplayed(ctx); err != nil {
		return err
	}
	if err := f.loadEarlierTails(ctx); err != nil {
		return err
	}
	if err := f.checkTimes(); err != nil {
		return err
	}
	if err := f.payloads.check(&f.category, f.toNotify); err != nil {
		return err
	}

	if err := f.loadChoices(ctx); err != nil {
		return err
	}
	f.addWaitingOptOuts()
	if err := f.exemptLoginCode(ctx); err != nil {
		return err
	}
	if err := f.loadFrequencies(ctx); err != nil {
		return err
	}
	if err := f.loadExpiry(ctx); err != nil {
		return err
	}

	for _, user := range f.toNotify {
		if err := f.planUser(user); err != nil {
			return err
		}
	}

	if len(f.toNotify) == 0 {
		return nil
	}

	if err := f.storePlanned(ctx); err != nil {
		return err
	}
	return f.endReplayedJobs(ctx)
}

// errRaced undoes an attempt that stored jobs for a user whom a concurrent call has notified. A stored request with the key
// counts as such a call; see looksForRequests.
var errRaced = errors.New("a concurrent call stored the notice")

// maxOptimistic is the largest audience whose records and jobs share a round trip. A larger one costs too much to store twice, so
// its jobs are only built while the server stores its records.
const maxOptimistic = 20

// storePlanned writes what planUser has chosen.
func (f *fanOut) storePlanned(ctx context.Context) error {
	writeErr := f.writeRecordsAndJobs(ctx)

	// The records are still deferred if there was no job. They are needed even after an error, to detect a race: that makes
	// the call a replay, which is exempt from refusals.
	flushErr := f.unit.Flush(ctx)
	if f.raced {
		return errRaced
	}
	if err := cmp.Or(writeErr, flushErr); err != nil {
		return err
	}

	if f.payloads.tooLarge != nil && !f.reachesAnybody() {
		return f.payloads.tooLarge
	}

	if slices.ContainsFunc(f.toNotify, func(user *addressee) bool { return user.refused != nil }) {
		return f.recordRefusals(ctx)
	}
	return nil
}

// reachesAnybody also counts earlier calls, because a repeat must succeed as they did.
func (f *fanOut) reachesAnybody() bool {
	for _, user := range f.knownUsers {
		if user.reached || user.replayed {
			return true
		}
	}
	return false
}

func (f *fanOut) writeRecordsAndJobs(ctx context.Context) error {
	switch {
	case f.contended:
		// An earlier attempt lost a race. Store the records first, to learn which users still need jobs.
		if err := f.storeRecords(ctx); err != nil {
			return err
		}
	case len(f.toNotify) <= maxOptimistic:
		// Send the records in the same round trip as the jobs.
		f.deferRecords()
	default:
		f.deferRecords()
		if err := f.unit.Start(ctx); err != nil {
			return err
		}
	}

	var items int64
	for _, user := range f.toNotify {
		if user.item != nil {
			items++
		}
	}
	if err := f.checkInboxCap(ctx, items); err != nil {
		return err
	}

	return f.scheduleJobs(ctx)
}

const forgetNoticesSQL = `
delete from @user_notices n using unnest($1::text[], $2::text[], $3::text[]) x (tenant, ref, key)
 where n.tenant = any(array[x.tenant]) and n.ref = x.ref::uuid and n.key = x.key`

// recordRefusals replaces the records of the users whose contacts were refused.
func (f *fanOut) recordRefusals(ctx context.Context) error {
	f.toNotify = slices.DeleteFunc(f.toNotify, func(user *addressee) bool { return user.refused == nil })
	var rows columns
	for _, user := range f.toNotify {
		rows.add(f.client.tenant, user.ref.String(), f.notice.Key)
		user.jobs = nil
		for channel := range user.channels {
			refused := len(coveredChannels(channel, user.refused))
			contacts := len(user.contactsOn(channel))

			// A channel counts as skipped only if all of its contacts were refused.
			if refused < max(contacts, 1) {
				continue
			}

			user.channels[channel] = skipInvalid
			if len(coveredChannels(channel, user.tooLong)) > 0 {
				user.channels[channel] = skipNoContent
			}
		}
	}

	if err := f.client.exec(ctx, f.unit, forgetNoticesSQL, rows.args()...); err != nil {
		return err
	}

	return f.storeRecords(ctx)
}

const (
	noticeCategorySQL = `
select statement_timestamp(), c.definition::text, ` + store.IsEssentialSQL + `
  from (values ($1::text, $2::text)) n (tenant, category) join @user_categories c on c.name = n.category`

	// audienceSQL is all that most notices need to read. It returns a row for each known user, or one with an empty ID.
	audienceSQL = `
select statement_timestamp(), h.*, coalesce(u.id, ''), u.ref, coalesce(u.name, ''), coalesce(u.locale, ''), coalesce(u.time_zone, ''),
       u.secret, n.fingerprint, n.sensitive_hash, ` + contactsSQL + `,
       ` + store.ChoicesSQL + `,
       exists (select from @user_contacts k where k.tenant = u.tenant and k.ref = u.ref and k.removed_at is not null and not k.device offset 0),
       exists (select from @user_notices m where m.tenant = u.tenant and m.ref = u.ref and m.key = chr(10) || $5::uuid::text offset 0)
  from (select exists (select from @tenant_purges p where $1::text <> '' and p.tenant = $1 and p.finished_at is null) as purging,
               exists (select from @user_notices m where m.tenant = $1 and m.ref = $5::uuid and m.key || '' = any($6::text[])) as retracted,
               coalesce((select c.definition::text from @user_categories c where c.name = $4::text), '') as definition,
               (select ` + store.IsEssentialSQL + `
                  from (values ($1::text, $4::text)) n (tenant, category)) as essential,
               coalesce((select p.rules ->> 'timeZone' from @category_policies p
                          where p.override = any(array[false, true]) and p.tenant = any(array['', $1]) and p.category = $4
                            and (not p.override or p.tenant = $1)
                          order by (not p.override and p.rules ->> 'essential' = 'true') is true desc, p.override desc limit 1), '') as policy_zone,
               ` + inboxCapSQL + ` as inbox_cap,
               $7::text <> '' and exists (select from @groups g
                                           where g.tenant = any(array[$1, chr(10)]) and g.name = $7 and g.paused_at is not null) as paused,
               ` + store.ReadsNoticesSQL + ` as sees_requests
        offset 0) h
  left join lateral (
      select u.* from unnest($2::text[]) x (id)
       cross join lateral (select * from @users u where not h.purging and u.tenant = $1 and u.id = x.id and not u.erasing for key share) u
      offset 0) u on true
  left join lateral (select * from @user_notices n where n.tenant = u.tenant and n.ref = u.ref and n.key = $3 offset 0) n on true`
)

func (f *fanOut) loadCategory(ctx context.Context) error {
	var definition string
	args := []any{f.client.tenant, f.notice.Category}
	targets := []any{&f.now, &definition, &f.essential}
	return f.client.query(ctx, f.unit, noticeCategorySQL, args, targets, func() error {
		return json.Unmarshal([]byte(definition), &f.category)
	})
}

// loadAudience reads the category and locks the users. Its snapshot is taken after sharedLock.
func (f *fanOut) loadAudience(ctx context.Context) error {
	f.knownUsers = make(map[string]*addressee, len(f.notice.To))
	f.chosen = map[uuid.UUID]consent.Choices{}

	var row addressee
	var purging, hasTombstone bool
	var definition string
	var contacts, preferences []string

	targets := []any{
		&f.now,
		&purging,
		&f.retracted,
		&definition,
		&f.essential,
		&f.policyZone,
		&f.inboxCap,
		&f.paused,
		&f.seesRequests,
		&row.ID,
		&row.ref,
		&row.Name,
		&row.Locale,
		&row.TimeZone,
		&row.secret,
		&row.earlier.fingerprint,
		&row.earlier.hash,
		&contacts,
		&preferences,
		&row.hasPastAddresses,
		&hasTombstone,
	}

	tombstones := f.notice.tombstones()
	tombstoneRef := tombstones[0][0]
	tombstoneKeys := tombstones[1]
	args := []any{f.client.tenant, distinct(f.notice.To), f.notice.Key, f.notice.Category, tombstoneRef, tombstoneKeys, f.notice.Group}

	err := f.client.query(ctx, f.unit, audienceSQL, args, targets, func() error {
		// If no user is known, the only row has just the category and the tenant's state.
		if row.ID == "" {
			return nil
		}

		// Counting this user as a repeat would keep a notice with Replace from replacing anything for the others.
		if hasTombstone && row.earlier.fingerprint == nil {
			f.blocked = append(f.blocked, row.ID)
			return nil
		}

		user := row
		f.chosen[user.ref] = store.ParseChoices(preferences)
		user.contacts = parseContacts(contacts)
		user.replayed = user.earlier.fingerprint != nil
		f.knownUsers[user.ID] = &user

		if !user.replayed {
			f.toNotify = append(f.toNotify, &user)
		}
		return nil
	})
	if err != nil {
		return err
	}

	// A moved tenant has no users, so a notice that reaches anybody needs no check.
	if len(f.knownUsers) == 0 {
		if err := f.client.store.CheckNotMoved(ctx, f.unit, f.client.tenant); err != nil {
			return err
		}
	}

	if purging {
		return notifyqtype.ErrTenantPurging
	}
	return f.useDefinition(definition)
}

// useDefinition applies the stored category, which is empty if there is none, and compares the notice with the users' records.
func (f *fanOut) useDefinition(definition string) error {
	if definition != "" {
		if err := json.Unmarshal([]byte(definition), &f.category); err != nil {
			return err
		}
	}
	f.applyCategory()

	for _, user := range f.knownUsers {
		if user.replayed && f.differsFrom(user, user.earlier) {
			return notifyq.ErrKeyReused
		}
	}

	switch {
	case definition != "":
		return nil
	case len(f.toNotify) == len(f.knownUsers):
		return invalid("Category", "must be declared before it is used")
	}

	// This is a repeat after the category was deleted.
	f.toNotify = nil
	return nil
}

// loadChoices completes the choices of users who may have unsubscribed at a past address.
func (f *fanOut) loadChoices(ctx context.Context) error {
	var refs []uuid.UUID
	for _, user := range f.toNotify {
		if user.hasPastAddresses {
			refs = append(refs, user.ref)
		}
	}

	if f.essential || refs == nil {
		return nil
	}

	chosen, err := f.client.loadChoices(ctx, f.unit, refs...)
	if err != nil {
		return err
	}

	maps.Copy(f.chosen, chosen)
	return nil
}

func (f *fanOut) addWaitingOptOuts() {
	for _, user := range f.toNotify {
		optOuts := (*f.waiting)[store.UserKey{Tenant: f.client.tenant, ID: user.ID}]
		f.chosen[user.ref] = withWaiting(f.chosen[user.ref], optOuts, f.notice.Category, f.category)
	}
}

// dropUnselectedContacts hides the contacts that Notice.Channels does not select.
func (f *fanOut) dropUnselectedContacts() error {
	if f.notice.Channels == nil {
		return nil
	}

	used := f.category.channelNames()
	for i, channel := range f.notice.Channels {
		if f.category.viaFor(channel) == nil && len(coveredChannels(channel, used)) == 0 {
			return invalid(fmt.Sprintf("Channels[%d]", i), fmt.Sprintf("must be one of the category's channels, %v", used))
		}
	}

	for _, user := range f.toNotify {
		user.contacts = slices.DeleteFunc(user.contacts, func(c contact) bool { return !f.notice.reachesChannel(c.channel) })
	}
	return nil
}

// checkTimes applies the rules that a replay is exempt from, because they depend on the clock or the category.
func (f *fanOut) checkTimes() error {
	n := f.notice

	if !n.Local && !n.ExpiresAt.IsZero() && !n.ExpiresAt.After(f.writtenAt()) {
		return invalid("ExpiresAt", "must be in the future")
	}

	// A notice for the inbox may have no job that would refuse the time.
	usesInbox := f.category.viaFor(Inbox) != nil && n.usesChannel(Inbox)
	if usesInbox && n.SendAt.After(f.now.Add(notifyq.Horizon)) {
		return invalid("SendAt", "must be at most 365 days ahead")
	}

	return nil
}

// writtenAt is when the application wrote the notice. A request's order, delays and expiry count from then, as with a call of Notify.
func (f *fanOut) writtenAt() time.Time {
	if at := f.origin.writtenAt; !at.IsZero() && at.Before(f.now) {
		return at
	}
	return f.now
}

// planUser chooses a user's jobs and renders the inbox item.
func (f *fanOut) planUser(user *addressee) error {
	user.noticeID = noticeID(f.now)
	user.createdAt = f.now
	user.dueAt = f.now
	user.channels = map[notifyq.Channel]skipReason{}

	user.sendAt, user.expiresAt = f.notice.timesIn(user.TimeZone)
	user.startsAt = latestTime(f.writtenAt(), user.sendAt)
	if !user.sendAt.After(f.now) {
		user.sendAt = time.Time{}
	}

	for i := range f.category.Via {
		via := &f.category.Via[i]
		switch {
		case via.Channel != Inbox:
			user.channels[via.Channel] = f.planJobs(user, via)
		case f.notice.usesChannel(Inbox):
			skipped, err := f.planItem(user, via)
			if err != nil {
				return err
			}
			user.channels[Inbox] = skipped
		}
	}

	// Record the channels that Notice.Channels leaves out. If a skipped primary has stopped a selected fallback, keep the
	// primary's reason, because the fallback has none of its own.
	for via, channel := range f.category.channels() {
		_, planned := user.channels[via.Fallback]
		stoppedFallback := via.Fallback != "" && f.notice.usesChannel(via.Fallback) && !planned
		if !f.notice.usesChannel(channel) && !stoppedFallback {
			user.channels[channel] = skipNotSelected
		}
	}

	if user.item != nil && f.avoidsCap(store.CapInboxItems) {
		f.dropItem(user)
	}

	// The user would have had the notice before its group ended, so a repeat must not send it.
	if f.origin.stopsJobs() {
		user.reached = true
	}
	return nil
}

func (f *fanOut) allowsChannel(user *addressee, channel notifyq.Channel) bool {
	return f.essential || f.category.allows(f.chosen[user.ref], f.notice.Category, channel)
}

// whyOff tells a user's own choice from the default of an opt-in channel.
func (f *fanOut) whyOff(user *addressee, channel notifyq.Channel) skipReason {
	if f.chosen[user.ref].Allows(f.notice.Category, string(channel), true) {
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
	recordNoticesSQL = insertNoticesSQL + skipRecordedSQL

	// It stores nothing if a request has the key $16, so the call has lost a race to that request. In a serializable
	// transaction, this read can conflict with notify_json.
	recordUnrequestedSQL = `
with requests as materialized (
    select r.id from @notice_requests r where r.tenant = any(array[$1::text]) and r.idempotency_key = $16::text order by r.tenant limit 1
)` + insertNoticesSQL + `
 where not exists (select from requests)` + skipRecordedSQL

	insertNoticesSQL = `
insert into @user_notices (tenant, category, fingerprint, key, group_name, ref, id, created_at, due_at, content, scheduled_content, sensitive_hash, channels,
                           stored_at, expires_at)
select $1::text, $2::text, $3::bytea, x.key, x.group_name, x.ref::uuid, x.id::uuid, x.created_at::timestamptz, x.due_at::timestamptz,
       nullif(x.content, '')::jsonb, nullif(x.scheduled, '')::jsonb, decode(nullif(x.hash, ''), 'hex'), x.channels::jsonb,
       case when x.scheduled <> '' then coalesce($15::timestamptz, statement_timestamp()) end, nullif(x.expires_at, '')::timestamptz
  from unnest($4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::text[], $13::text[],
              $14::text[])
       x (key, group_name, ref, id, created_at, due_at, content, scheduled, hash, channels, expires_at)`

	// A conflict waits for the other transaction, so of concurrent repeats only one stores jobs.
	skipRecordedSQL = `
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
	lost = make(map[string]*addressee, len(f.toNotify))
	for _, user := range f.toNotify {
		f.addRecord(&rows, user)
		if !user.getsNothing() {
			lost[user.ref.String()] = user
		}
	}
	f.toNotify = slices.DeleteFunc(f.toNotify, (*addressee).getsNothing)

	writtenAt := pgtype.Timestamptz{Time: f.origin.writtenAt, Valid: !f.origin.writtenAt.IsZero()}
	args := append(rows.args(f.client.tenant, f.notice.Category, f.fingerprint), writtenAt)

	sql := recordNoticesSQL
	if len(lost) > 0 && f.seesRequests && !f.looksForRequests() {
		sql = recordUnrequestedSQL
		args = append(args, f.notice.Key)
	}

	f.unit.Defer(f.client.qualify(sql), args, func(stored pgx.Rows) error {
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
func (f *fanOut) addRecord(rows *columns, user *addressee) {
	var shown, scheduled string
	if user.createdAt.After(f.now) || (f.paused && !f.wasShown(user)) {
		scheduled = string(user.item)
	} else {
		shown = string(user.item)
	}

	channels, _ := json.Marshal(user.channels) // strings cannot fail

	var key, group, hash string
	if user.getsNothing() {
		key = fmt.Sprintf("%s%s%08x", f.notice.Key, unreachedSuffix, crc32.ChecksumIEEE(channels))
	} else {
		key = f.notice.Key
		group = f.notice.Group
		if f.notice.Sensitive {
			hash = hex.EncodeToString(f.sensitiveHash(user))
		}
	}

	rows.add(
		key,
		group,
		user.ref.String(),
		user.noticeID.String(),
		user.createdAt.UTC().Format(time.RFC3339Nano),
		user.dueAt.UTC().Format(time.RFC3339Nano),
		shown,
		scheduled,
		hash,
		string(channels),
		f.itemExpiry(user),
	)
}

// storeRecords stores the records at once, and drops the users whom a concurrent call has notified.
func (f *fanOut) storeRecords(ctx context.Context) error {
	lost := f.deferRecords()
	if err := f.unit.Flush(ctx); err != nil {
		return err
	}
	if !f.raced {
		return nil
	}

	f.raced = false
	f.toNotify = slices.DeleteFunc(f.toNotify, func(user *addressee) bool {
		user.replayed = lost[user.ref.String()] != nil
		return user.replayed
	})

	// The concurrent call may have used the key for a different notice.
	var ref string
	var earlier record
	var keyReused bool
	args := []any{f.client.tenant, slices.Collect(maps.Keys(lost)), f.notice.Key}
	err := f.client.query(ctx, f.unit, earlierNoticesSQL, args, []any{&ref, &earlier.fingerprint, &earlier.hash}, func() error {
		if f.differsFrom(lost[ref], earlier) {
			keyReused = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	if keyReused {
		return notifyq.ErrKeyReused
	}
	return nil
}

// result lists the users in the order of Notice.To, and logs those who point to a mistake. It adds the gaps to ctx's warnings.
func (f *fanOut) result(ctx context.Context) Result {
	result := Result{Jobs: f.jobIDs, Retracted: f.retracted}
	listed := make(map[string]bool, len(f.notice.To))
	unknown := 0
	for _, id := range f.notice.To {
		if listed[id] {
			continue
		}
		listed[id] = true

		user := f.knownUsers[id]
		switch {
		case slices.Contains(f.blocked, id):
			result.Unreached = append(result.Unreached, id)
		case user == nil:
			result.Unreached = append(result.Unreached, id)
			unknown++
		case user.replayed:
			result.Replayed = append(result.Replayed, id)
		case !user.reached:
			result.Unreached = append(result.Unreached, id)
		}
	}

	if len(f.blocked) > 0 {
		warn.CollectorOf(ctx).Add(fmt.Sprintf("The notice was retracted for %d of its users, who did not get it.", len(f.blocked)))
	}

	f.reportGaps(ctx)
	if unknown > 0 || f.refusedContacts > 0 {
		f.client.log.WarnContext(ctx, "notice.unreached",
			"tenant", f.client.tenant,
			"category", f.notice.Category,
			"unknownUsers", unknown,
			"invalidContacts", f.refusedContacts,
		)
	}

	return result
}

// reportGaps logs every gap, and adds the first maxGaps to ctx's warnings.
func (f *fanOut) reportGaps(ctx context.Context) {
	warnings := warn.CollectorOf(ctx)
	gaps := f.payloads.warnings

	for i, g := range gaps {
		if i < maxGaps {
			warnings.Add(fmt.Sprintf("%s: %s.", g.channel, strings.TrimSuffix(g.reason, ".")))
		}

		f.client.log.WarnContext(ctx, "notice.incomplete",
			"tenant", f.client.tenant,
			"category", f.notice.Category,
			"channel", g.channel,
			"reason", g.reason,
		)
	}

	if len(gaps) > maxGaps {
		warnings.Add(fmt.Sprintf("The log has %d more as notice.incomplete.", len(gaps)-maxGaps))
	}
}

// prepareRetry reports whether another attempt can succeed after err, and prepares it. Each cause is retried once.
func (f *fanOut) prepareRetry(err error) bool {
	if errors.Is(err, errRaced) && !f.contended {
		f.contended = true
		return true
	}

	// The next attempt finds that the job has expired, and stores the rest.
	if errors.Is(err, errJobsExpired) && !f.expiredMeanwhile {
		f.expiredMeanwhile = true
		return true
	}

	reached, ok := errors.AsType[*store.CapError](err)
	if !ok || !f.canAvoidCap(reached.Cap) {
		return false
	}

	f.fullCaps = append(f.fullCaps, reached.Cap)
	return true
}
