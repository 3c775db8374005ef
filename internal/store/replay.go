package store

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// This file writes the events that a restore needs, and has the statements that apply them again.

// WithoutRestoreEvents returns a view of s for work that repeats an event. A new event's time would outrank the changes that
// followed the original.
func (s *Store) WithoutRestoreEvents() *Store {
	view := *s
	view.RestoreEvents = false
	return &view
}

// Format adds a fingerprint of the secret to a hash, because a hash from another schema would silently match nothing.
// The letters keep spreadsheets from reading it as a number.
func (k *Secret) Format(hash int64) string {
	return fmt.Sprintf("k%08xh%016x", uint32(k.Hash("")), uint64(hash))
}

// Kinds of names that events carry as hashes.
const (
	NameAddress = "address"
	NameUser    = "user"
	NameProfile = "profile" // a stored user's ref
	NameContact = "contact" // the canonical form of a stored user's address or device token
	NameTenant  = "tenant"
)

// Pseudonym returns the keyed hash that stands for a name in events.
func (k *Secret) Pseudonym(kind, name string) string {
	return k.Format(k.Hash(kind + "\x00" + name))
}

var (
	eventTimeSQL = register(`select statement_timestamp()`)
	// The rows have no tenant or recipient, so that no purge or erasure deletes them. The empty channel marks them as
	// notifyq's own, even if isOwnEventSQL does not list their topic, and adds nothing to their bodies.
	restoreEventsSQL = register(`
insert into @outbox_events (id, topic, key, body, channel)
select id::uuid, topic, id, convert_to(body, 'UTF8'), ''::text
  from (select unnest($1::text[]) as id, unnest($2::text[]) as topic, unnest($3::text[]) as body) e`)
)

// WriteRestoreEvents writes events to the outbox if RestoreEvents is set. It gives them their IDs, and the database's time if they have none.
func (s *Store) WriteRestoreEvents(ctx context.Context, q Querier, build func(*Secret) []journal.Event) error {
	if !s.RestoreEvents {
		return nil
	}

	var now time.Time
	err := queryLater(ctx, q, s.sql(eventTimeSQL), nil, func(rows pgx.Rows) error {
		return scanOptional(rows, timeScanner{&now})
	})
	if err != nil {
		return err
	}

	secret, err := s.Secret(ctx, q)
	if err != nil {
		return err
	}

	var ids, topics, bodies []string
	for _, e := range build(&secret) {
		e.ID = uuid.Must(uuid.NewV7())
		if e.At.IsZero() {
			e.At = now.UTC()
		}

		body, err := json.Marshal(e)
		if err != nil {
			return err
		}

		ids = append(ids, e.ID.String())
		topics = append(topics, e.Type)
		bodies = append(bodies, string(body))
	}
	if ids == nil {
		return nil
	}

	return execLater(ctx, q, s.sql(restoreEventsSQL), ids, topics, bodies)
}

func (s *Store) writeSuppressionChanges(ctx context.Context, q Querier, entries []Suppression, removed bool) error {
	if len(entries) == 0 {
		return nil
	}

	return s.WriteRestoreEvents(ctx, q, func(secret *Secret) []journal.Event {
		var events []journal.Event
		for _, entry := range entries {
			// A sign-up has no event, and a worker hashes a restored one again. A replayed hash would outlast it.
			if entry.Undeliverable() || (entry.Code == codeSignUp && entry.isPreference()) {
				continue
			}

			events = append(events, journal.Event{
				Type:          notifyqtype.TopicSuppressionChanged,
				AddressHashes: []string{secret.Format(entry.Hash)},
				Tenant:        entry.Tenant,
				AllTenants:    entry.AllTenants,
				Channel:       entry.Channel,
				Category:      entry.Category,
				Reason:        string(entry.Reason),
				Provider:      entry.Provider,
				Source:        entry.Source,
				JobCategory:   entry.JobCategory,
				ExpiresAt:     entry.ExpiresAt.UTC(),
				Removed:       removed,
			})
		}

		return events
	})
}

// TombstoneRef returns the ref of the rows that block a retracted key.
func TombstoneRef(key string) uuid.UUID { return shortHash("retracted\n" + key) }

// TombstoneScope tells those rows apart. The empty group stands for all.
func TombstoneScope(group string) uuid.UUID { return shortHash(group) }

func shortHash(text string) uuid.UUID {
	sum := sha256.Sum256([]byte(text))
	return uuid.UUID(sum[:16])
}

// tombstoneCipher turns a tombstone's plain hashes into keyed ones. Unlike a Pseudonym, that can be reversed with the secret,
// so a replay can block a key that the backup does not have.
func (k *Secret) tombstoneCipher() cipher.Block {
	key := sha256.Sum256(append([]byte("marks\x00"), k[:]...))
	block, _ := aes.NewCipher(key[:]) // the size is valid
	return block
}

// WriteWithdrawal writes the restore events for retracted notices. With dueFrom, only their scheduled items were removed.
// group is empty for a retraction by key. storedBefore may be zero.
func (s *Store) WriteWithdrawal(ctx context.Context, q Querier, tenant, group string, keys []string, dueFrom, storedBefore time.Time) error {
	if len(keys) == 0 {
		return nil
	}

	return s.WriteRestoreEvents(ctx, q, func(secret *Secret) []journal.Event {
		base := journal.Event{Type: notifyqtype.TopicNoticeWithdrawn, Tenant: tenant, DueFrom: dueFrom.UTC(), StoredBefore: storedBefore.UTC()}
		return secret.WithdrawalEvents(base, group, keys)
	})
}

// WithdrawalEvents returns as many copies of base as it takes to name the keys. group is empty for a retraction by key.
func (k *Secret) WithdrawalEvents(base journal.Event, group string, keys []string) []journal.Event {
	block := k.tombstoneCipher()
	keyed := func(hash uuid.UUID) string {
		block.Encrypt(hash[:], hash[:])
		return hex.EncodeToString(hash[:])
	}

	base.TenantHash = k.Pseudonym(NameTenant, base.Tenant)
	if group != "" {
		base.GroupHash = keyed(TombstoneScope(group))
	}

	var events []journal.Event
	for some := range slices.Chunk(keys, journal.MaxNoticeHashes) {
		e := base
		for _, key := range some {
			e.NoticeHashes = append(e.NoticeHashes, keyed(TombstoneRef(key)))
		}
		events = append(events, e)
	}

	return events
}

// Withdrawal is the content of an event from WithdrawalEvents.
type Withdrawal struct {
	Scope uuid.UUID
	Refs  []uuid.UUID
}

// ReadWithdrawal returns the tombstones that an event stands for. ok is false if the event is damaged, or from another secret.
func (k *Secret) ReadWithdrawal(e *journal.Event) (w Withdrawal, ok bool) {
	block := k.tombstoneCipher()
	ok = e.TenantHash == k.Pseudonym(NameTenant, e.Tenant)
	plain := func(text string) uuid.UUID {
		hash, err := uuid.Parse(text)
		if err != nil {
			ok = false
		}
		block.Decrypt(hash[:], hash[:])
		return hash
	}

	w.Scope = TombstoneScope("")
	if e.GroupHash != "" {
		w.Scope = plain(e.GroupHash)
	}

	for _, text := range e.NoticeHashes {
		w.Refs = append(w.Refs, plain(text))
	}
	return w, ok
}

// ReplayedJob is the state of a job that a replay names.
type ReplayedJob struct {
	ID         uuid.UUID
	Queued     bool
	Item       bool // it can be sent only in a digest
	Billed     bool // it is sent, or a report has proven an attempt
	Follower   bool // it shares the fallback of another device's job
	AtMostOnce bool
}

var (
	lockReplayedSQL = register(`select q.id from @notification_queue q where q.id = any($1::uuid[]) order by q.id for update`)
	replayedJobsSQL = register(`
select n.id, o.status is null, n.digest_window_us is not null,
       o.status is not distinct from {sent} or exists (select from @notification_attempts a where a.id = n.id and ` + provenAttemptSQL + ` offset 0),
       n.fallback_id is null and n.shared_fallbacks is not null, n.on_ambiguous & {park} > 0
  from @notifications n left join lateral (select o.status from @notification_outcomes o where o.id = n.id for update) o on true
 where n.id = any($1::uuid[])`)
)

// LockReplayedJobs returns the jobs that exist among ids.
func (s *Store) LockReplayedJobs(ctx context.Context, tx Querier, ids []uuid.UUID) ([]ReplayedJob, error) {
	if _, err := tx.Exec(ctx, s.sql(lockReplayedSQL), uuids(ids)); err != nil {
		return nil, err
	}
	return collect(ctx, tx, s.sql(replayedJobsSQL), []any{uuids(ids)}, pgx.RowToStructByPos[ReplayedJob])
}

const lostOutcomeSQL = `'the job was dead-lettered after the backup, and may have been sent'`

var (
	// A job without a known time counts as sent when it was due. See settleSQL for the status condition.
	replaySentSQL = register(`
with given as materialized (
    select x.id, least(statement_timestamp(), greatest(n.created_at, coalesce(x.at,
               (select q.next_attempt_at from @notification_queue q where q.id = x.id), n.scheduled_at))) as at
      from unnest($1::uuid[], $2::timestamptz[]) x (id, at) join @notifications n on n.id = any(array[x.id])
), {end}, ended as (
    update @notification_outcomes o
       set status = {sent}, finished_at = g.at, reason = 'reported', private_reason = null, attempt_count = greatest(o.attempt_count, 1),
           first_attempt_at = coalesce(o.first_attempt_at, g.at)
      from given g where o.id = any(array[g.id]) and o.status + 0 <> {sent}
    returning o.id, o.redrive_count, o.attempt_count
), `+settledSQL, "{end}", ending{
		rows:     reportedEnding.rows,
		freeSlot: slotIsBooked,
		set: outcomeValues{
			"status":           `{sent}`,
			"reason":           `'reported'`,
			"attempt_count":    reportedEnding.set["attempt_count"],
			"finished_at":      `g.at`,
			"first_attempt_at": `coalesce(q.first_attempt_at, g.at)`,
		},
	}.ctes())

	// A later redrive outranks the event. The attempt makes the outcome unknown, so that a report can still settle it.
	replayUnknownSQL = register(`
with given as materialized (
    select x.id, least(x.at, statement_timestamp()) as at from unnest($1::uuid[], $2::timestamptz[]) x (id, at)
), {end}, attempt as (
    insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, worker, effect)
    select id, redrive_count, attempt_count, finished_at, finished_at, 'ambiguous', `+lostOutcomeSQL+`, 'replay', 'unknown' from gone
    on conflict (id, redrive_count, number) do update set effect = excluded.effect
)
select id from gone`, "{end}", ending{
		rows: `using given g where q.id = any(array[g.id]) and q.cancel_reason is null and coalesce(q.last_redriven_at < g.at, true)`,
		set: outcomeValues{
			"status":           `{dead_lettered}`,
			"reason":           `'ambiguous'`,
			"last_error":       lostOutcomeSQL,
			"error_code":       ``,
			"attempt_count":    `least(q.attempt_count - q.status + 1, q.max_attempts)::smallint`,
			"finished_at":      `g.at`,
			"first_attempt_at": `coalesce(q.first_attempt_at, g.at)`,
		},
		freeSlot:          slotIsBooked,
		eventIf:           recordsEventsSQL,
		skipExistingEvent: true,
	}.ctes())

	billReplayedSQL = register(`
with gone as materialized (
    select n.id, n.tenant, n.channel, (select o.finished_at from @notification_outcomes o where o.id = n.id) as sent_at
      from @notifications n where n.id = any($1::uuid[])
), billed as (` + countUsageSQL(`(sent_at at time zone 'UTC')::date`) + `), finished as (` + noteFinishedSQL + `)
select count(*) from gone`)

	// Does for replayed fallbacks what decide_fallbacks did when they started, and returns their unfinished primaries.
	replayFallbacksSQL = register(`
with pairs as materialized (
    select distinct unnest(coalesce(n.shared_primaries, array[n.fallback_for]) || n.id) as id
      from @notifications n where n.id = any($1::uuid[]) and n.fallback_for is not null
), started as (
    update @notifications n set fallback_state = 'started' from pairs p where n.id = any(array[p.id])
)
select p.id from pairs p where exists (select from @notification_queue q where q.id = p.id offset 0)`)

	replayOmissionsSQL = register(`update @notification_outcomes o set rendering = $2::text::json where o.id = $1`)

	endLostClaimsSQL = register(`
with {end}
select count(*) from gone`, "{end}", ending{
		rows:     `where q.id = any($1::uuid[]) and coalesce(q.cancel_reason, '') <> ''`,
		freeSlot: slotIsBooked,
		set: outcomeValues{
			"status":        `{cancelled}`,
			"reason":        `q.cancel_reason`,
			"attempt_count": `q.attempt_count - q.status`,
		},
	}.ctes())
)

// ReplaySent makes jobs SENT and counts their usage. They must be locked, and not Billed. omitted is keyed by digest.
func (s *Store) ReplaySent(
	ctx context.Context, tx Querier, ids []uuid.UUID, at map[uuid.UUID]time.Time, omitted map[uuid.UUID]Omissions,
) error {
	if _, err := s.replayCalls(ctx, tx, ids, at, replaySentSQL, billReplayedSQL); err != nil {
		return err
	}

	for _, id := range ids {
		items := omitted[id]
		if items == nil {
			continue
		}

		r := Rendering{Omitted: slices.Collect(maps.Keys(items)), Omissions: items}
		if _, err := tx.Exec(ctx, s.sql(replayOmissionsSQL), pgUUID(id), r.Encode()); err != nil {
			return err
		}
	}
	return nil
}

// ReplayUnknown dead-letters unfinished jobs as ambiguous, and returns those that it changed. They must be locked.
func (s *Store) ReplayUnknown(ctx context.Context, tx Querier, ids []uuid.UUID, at map[uuid.UUID]time.Time) ([]uuid.UUID, error) {
	return s.replayCalls(ctx, tx, ids, at, replayUnknownSQL)
}

// replayCalls ends jobs that have reached a provider, and settles their fallbacks and primaries.
func (s *Store) replayCalls(
	ctx context.Context, tx Querier, ids []uuid.UUID, at map[uuid.UUID]time.Time, end statement, followUps ...statement,
) ([]uuid.UUID, error) {
	if len(ids) == 0 {
		return nil, nil
	}

	times := column(ids, func(id *uuid.UUID) pgtype.Timestamptz { return optionalTime(at[*id]) })
	ended, err := collect(ctx, tx, s.sql(end), []any{uuids(ids), times}, pgx.RowTo[uuid.UUID])
	if err != nil {
		return nil, err
	}

	for _, st := range append(followUps, fanOutRecordedSQL) {
		if _, err := tx.Exec(ctx, s.sql(st), uuids(ended)); err != nil {
			return nil, err
		}
	}

	primaries, err := collect(ctx, tx, s.sql(replayFallbacksSQL), []any{uuids(ended)}, pgx.RowTo[uuid.UUID])
	if err != nil {
		return nil, err
	}

	if len(primaries) > 0 {
		if _, err := tx.Exec(ctx, s.sql(cancelJobsSQL), uuids(primaries), "fallback_started"); err != nil {
			return nil, err
		}
		if err := s.EndLostClaims(ctx, tx, primaries); err != nil {
			return nil, err
		}
	}

	return ended, s.SettleFallbacksOf(ctx, tx, append(ended, primaries...)...)
}

// EndLostClaims completes the cancellation of claimed jobs. After a restore, no worker holds those claims.
func (s *Store) EndLostClaims(ctx context.Context, tx Querier, ids []uuid.UUID) error {
	_, err := tx.Exec(ctx, s.sql(endLostClaimsSQL), uuids(ids))
	return err
}

// WaitingItem is an item that is in no digest yet.
type WaitingItem struct {
	DigestBucket
	Address     string // the same for the items of one bucket
	Group       string
	ScheduledAt time.Time
	ExpiresAt   time.Time
}

var (
	waitingItemsSQL      = registerWaitingItems(`@notifications n`)
	waitingItemsAmongSQL = registerWaitingItems(
		`unnest($1::uuid[]) x (id) cross join lateral (select * from @notifications n where n.id = x.id offset 0) n`)
)

func registerWaitingItems(jobs string) statement {
	return register(`
select n.id, n.tenant, coalesce(n.user_id, ''), n.channel, n.recipient_key, coalesce(n.category, ''), coalesce(n.digest_key, ''),
       {address} || ' ' || `+endpointSQL+`, coalesce(n.group_name, ''), n.scheduled_at, `+expirySQL+`
  from `+jobs+` cross join lateral (select n.channel) b
 where n.digest_window_us is not null and n.digest_id is null
   and exists (select from @notification_queue q where q.id = n.id and q.cancel_reason is null offset 0)
 order by n.scheduled_at, n.id`, "{address}", digestAddress("n.recipient"))
}

// WaitingItems returns all unfinished items, in the order in which digests take them.
func (s *Store) WaitingItems(ctx context.Context, tx Querier) ([]WaitingItem, error) {
	if _, err := tx.Exec(ctx, s.sql(beforeScrubSQL)); err != nil {
		return nil, err
	}

	return collect(ctx, tx, s.sql(waitingItemsSQL), nil, scanWaitingItem)
}

// WaitingItemsAmong is like WaitingItems, but reads only the given jobs.
func (s *Store) WaitingItemsAmong(ctx context.Context, tx Querier, ids []uuid.UUID) ([]WaitingItem, error) {
	return collect(ctx, tx, s.sql(waitingItemsAmongSQL), []any{uuids(ids)}, scanWaitingItem)
}

func scanWaitingItem(row pgx.CollectableRow) (WaitingItem, error) {
	var item WaitingItem
	err := row.Scan(
		&item.Item,
		&item.Tenant,
		&item.User,
		&item.Channel,
		&item.RecipientKey,
		&item.Category,
		&item.Key,
		&item.Address,
		&item.Group,
		timeScanner{&item.ScheduledAt},
		timeScanner{&item.ExpiresAt},
	)
	return item, err
}

// Name is an address, a user's ID or a stored user's ref, with the time since which a tenant's data has had it.
type Name struct {
	Kind   string
	Text   string
	Tenant string
	User   string // the ID, if the name is from a stored user's row
	Since  time.Time
}

// No index has the hashes, so this reads whole tables. chr(10) stands for all tenants.
var namesSQL = register(`
with pairs as (
    select n.recipient collate "C" as address, n.user_id collate "C" as user_id, n.tenant, greatest(n.created_at, n.moved_at) as since from @notifications n
    union all select k.canonical, null, k.tenant, k.registered_at from @user_contacts k
    union all select s.address, null, s.tenant, s.created_at from @suppressions s
    union all select r.address, null, r.tenant, r.received_at from @delivery_reports r
    union all select e.recipient_key, e.user_id, e.tenant, e.created_at from @outbox_events e
    union all select e.recipient_key, e.user_id, (select w.tenant from @tenant_endpoints w where w.id = e.endpoint_id), e.created_at
                from @webhook_deliveries e
    union all select null, u.id, r.tenant, r.created_at from @notice_requests r, unnest(r.user_ids) u (id)
    union all select a.address #>> '{}', u.value ->> 'id', r.tenant, r.created_at
                from @notice_requests r cross join jsonb_array_elements(r.new_users) u left join jsonb_path_query(u.value, '$.addresses.*') a (address) on true
)
select x.kind, x.name, coalesce(p.tenant, chr(10)), '', min(p.since)
  from pairs p, lateral (values ('` + NameAddress + `', p.address), ('` + NameUser + `', p.user_id)) x (kind, name)
 where $1::boolean and x.name <> '' group by 1, 2, 3
union all
select x.kind, x.name, u.tenant, u.id, null
  from @users u, lateral (values ('` + NameProfile + `', u.ref::text), ('` + NameUser + `', u.id)) x (kind, name)`)

// EachName visits the names of stored users. With all, it also visits those in jobs and other data.
func (s *Store) EachName(ctx context.Context, tx Querier, all bool, visit func(Name)) error {
	var n Name
	targets := []any{&n.Kind, &n.Text, &n.Tenant, &n.User, timeScanner{&n.Since}}
	return s.scanAll(ctx, tx, namesSQL, []any{all}, targets, func() { visit(n) })
}

// Contact is a stored user's current address or device.
type Contact struct {
	Tenant    string
	Ref       string
	Channel   string
	Canonical string
	Device    bool
}

// Like namesSQL, these read whole tables.
var (
	everyContactSQL   = register(`select k.tenant, k.ref::text, k.channel, k.canonical, k.device from @user_contacts k where k.removed_at is null`)
	everyNoticeKeySQL = register(`select distinct n.key from @user_notices n where octet_length(n.category) > 0`)
)

// EachContact visits the contacts of all tenants.
func (s *Store) EachContact(ctx context.Context, tx Querier, visit func(Contact)) error {
	var c Contact
	targets := []any{&c.Tenant, &c.Ref, &c.Channel, &c.Canonical, &c.Device}
	return s.scanAll(ctx, tx, everyContactSQL, nil, targets, func() { visit(c) })
}

// EachNoticeKey visits the keys of all tenants' notices.
func (s *Store) EachNoticeKey(ctx context.Context, tx Querier, visit func(key string)) error {
	var key string
	return s.scanAll(ctx, tx, everyNoticeKeySQL, nil, []any{&key}, func() { visit(key) })
}

// scanAll runs a statement without a time limit, and calls visit after it has read each row into targets.
func (s *Store) scanAll(ctx context.Context, tx Querier, st statement, args, targets []any, visit func()) error {
	if _, err := tx.Exec(ctx, s.sql(beforeScrubSQL)); err != nil {
		return err
	}

	return queryDirectly(ctx, tx, s.sql(st), args, func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, targets, func() error {
			visit()
			return nil
		})
		return err
	})
}

var notePurgeSQL = register(`
insert into @tenant_purges (tenant, actor, started_at, finished_at) values ($1, $2, $3, $3)
on conflict (tenant) do update set started_at = excluded.started_at, finished_at = excluded.finished_at`)

// NotePurge records the purge of a tenant that has no data, so that a later replay spares a new tenant of that name.
func (s *Store) NotePurge(ctx context.Context, tx Querier, tenant, actor string, at time.Time) error {
	_, err := tx.Exec(ctx, s.sql(notePurgeSQL), tenant, actor, optionalTime(at))
	return err
}
