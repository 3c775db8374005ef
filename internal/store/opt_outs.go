package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A user's opt-out is stored once, in user_preferences. This file derives the suppression entries that it stands for, and stores
// them as hashes when the preference or the address is deleted.

// FromPreference is the Provider and the Source of an entry that stands for a user's opt-out.
const FromPreference = "preference"

// These mirror policy.Covers, for the preferences p and o.
const (
	coversContactSQL      = `starts_with(k.channel || '.', p.channel || '.')`
	otherCoversContactSQL = `starts_with(k.channel || '.', o.channel || '.')`
)

// IsResetSQL is true if the row p of user_preferences holds no choice about its channel; see [Store.ResetPreference].
const IsResetSQL = `((p.reset_at >= p.changed_at) is true)`

// appliesSQL is true if p stands for an entry of the contact k. Several rows can record the opt-out of a whole category, so only
// the newest counts. It covers the channels that have neither an opt-out of their own nor a later reset.
const appliesSQL = `
case when p.whole then p.at is not null and not exists (
         select from @user_preferences o
          where o.tenant = p.tenant and o.ref = p.ref and o.category = p.category
            and ((o.category_off_at, o.channel) > (p.at, p.channel)
                 or not o.enabled and (o.changed_at > p.at or (o.reset_at >= o.changed_at) is not true)
                    and ` + otherCoversContactSQL + `) offset 0)
     else not p.enabled and not ` + IsResetSQL + ` and ` + coversContactSQL + ` end`

// An opt-out covers the user's current addresses and devices, and the past addresses that nobody has now.
const isCoveredContactSQL = `(k.removed_at is null or not k.device and not exists (
               select from @user_contacts o
                where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.removed_at is null offset 0))`

// The ID starts with the user's ref, by which it is found again. The source has each preference p twice: for its channel, and for its
// whole category.
const optOutsTemplate = `
select * from (
    select x.id, p.ref, p.tenant, k.channel, k.canonical, k.device, p.category,
           case when p.whole then k.channel else p.channel end as chosen, p.at as changed_at, x.later
      from {source}
     cross join lateral (
        select encode(substr(uuid_send(p.ref), 1, 10) || substr(sha256(convert_to(
                   concat_ws(' ', p.ref, p.category, case when not p.whole then p.channel end, k.channel, k.canonical),
                   'UTF8')), 1, 6), 'hex')::uuid as id,
               array(select o.category from @user_preferences o
                      where o.tenant = p.tenant and o.ref = p.ref and o.enabled and o.changed_at > p.at
                        and ` + otherCoversContactSQL + `) as later
        offset 0) x
     where $1::text[] is not null and ` + appliesSQL + ` and p.category <> all(x.later)
       and ` + isCoveredContactSQL + `
       and coalesce(p.tenant = $2::text, true) and $3::text in ('', k.channel) and $4::text in ('', p.category)
       and p.at >= $5::timestamptz and (p.at, x.id) < ($6::timestamptz, $7::uuid)
     order by p.at desc fetch first ($8::bigint) rows with ties
) e order by e.changed_at desc, e.id desc limit $8::bigint`

const (
	preferencesOfContactSQL = ` k
     cross join lateral (
        select p.*, w.whole, case when w.whole then p.category_off_at else p.changed_at end as at
          from @user_preferences p, (values (false), (true)) w (whole) where p.tenant = k.tenant and p.ref = k.ref offset 0) p`
	newestOptOutsSQL = `(
        (select p.*, false as whole, p.changed_at as at from @user_preferences p
          where {scope} and not p.enabled and p.changed_at between $5::timestamptz and $6::timestamptz order by p.changed_at desc)
        union all
        (select p.*, true, p.category_off_at from @user_preferences p
          where {scope} and p.category <> '' and p.category_off_at between $5::timestamptz and $6::timestamptz
          order by p.category_off_at desc)
        order by at desc offset 0) p
     cross join lateral (select * from @user_contacts k where k.tenant = p.tenant and k.ref = p.ref offset 0) k`
)

var (
	optOutsByAddressSQL = register(optOutsTemplate, "{source}",
		`(select * from @user_contacts k where k.canonical = any($1::text[]) offset 0)`+preferencesOfContactSQL)
	optOutsByUserSQL = register(optOutsTemplate, "{source}", `unnest($1::text[]::uuid[]) u (ref)
     cross join lateral (select * from @user_contacts k where k.tenant = $2::text and k.ref = u.ref offset 0)`+preferencesOfContactSQL)
	optOutsByIDSQL = register(optOutsTemplate, "{source}",
		`(select u.tenant, u.ref from @users u where u.ref between ($1::text[])[1]::uuid and ($1::text[])[2]::uuid offset 0) u
     cross join lateral (select * from @user_contacts k where k.tenant = u.tenant and k.ref = u.ref offset 0)`+preferencesOfContactSQL)
	optOutsByTenantSQL = register(optOutsTemplate, "{source}", strings.ReplaceAll(newestOptOutsSQL, "{scope}", `p.tenant = $2::text`))
	optOutsByTimeSQL   = register(optOutsTemplate, "{source}", strings.ReplaceAll(newestOptOutsSQL, "{scope}", `p.channel <> ''`))
)

// UserOptOuts returns the entries that users' preferences stand for. filter must name an ID or addresses.
func (s *Store) UserOptOuts(ctx context.Context, q Querier, filter SuppressionFilter) ([]Suppression, error) {
	if !filter.isLookup() {
		return nil, nil
	}
	return s.listOptOuts(ctx, q, &filter, Cursor{At: farFuture, ID: uuid.Max}, math.MaxInt32)
}

// UserOptOutsStmt is UserOptOuts for a tenant's addresses, as a statement.
func (s *Store) UserOptOutsStmt(into *[]Suppression, tenant string, addresses []string) Stmt {
	args := optOutArgs(addresses, &SuppressionFilter{Tenant: &tenant}, Cursor{At: farFuture, ID: uuid.Max}, math.MaxInt32)
	return Stmt{SQL: s.sql(optOutsByAddressSQL), Args: args, Collect: collectInto(into, scanOptOut)}
}

func (s *Store) listOptOuts(
	ctx context.Context, q Querier, filter *SuppressionFilter, before Cursor, limit int,
) ([]Suppression, error) {
	if filter.Hash != nil || !unsetOrEqual(filter.Reason, string(notifyqtype.SuppressionUnsubscribe)) {
		return nil, nil
	}

	switch {
	case filter.ID != uuid.Nil:
		return s.optOutsByID(ctx, q, filter, before)
	case len(filter.Addresses) > 0:
		return s.readOptOuts(ctx, q, optOutsByAddressSQL, filter.Addresses, filter, before, limit)
	case filter.Tenant != nil:
		return s.readOptOuts(ctx, q, optOutsByTenantSQL, []string{}, filter, before, limit)
	default:
		return s.readOptOuts(ctx, q, optOutsByTimeSQL, []string{}, filter, before, limit)
	}
}

// optOutsByID finds the entry filter.ID among those of the users whose refs start like it.
func (s *Store) optOutsByID(ctx context.Context, q Querier, filter *SuppressionFilter, before Cursor) ([]Suppression, error) {
	const prefixBytes = 10
	first := uuid.Nil
	last := uuid.Max
	copy(first[:prefixBytes], filter.ID[:])
	copy(last[:prefixBytes], filter.ID[:])

	refRange := []string{first.String(), last.String()}
	all, err := s.readOptOuts(ctx, q, optOutsByIDSQL, refRange, filter, before, math.MaxInt32)
	if err != nil {
		return nil, err
	}

	isOther := func(e Suppression) bool {
		return e.ID != filter.ID || (len(filter.Addresses) > 0 && !slices.Contains(filter.Addresses, e.Address))
	}
	return slices.DeleteFunc(all, isOther), nil
}

func (s *Store) readOptOuts(
	ctx context.Context, q Querier, st statement, keys []string, filter *SuppressionFilter, before Cursor, limit int,
) ([]Suppression, error) {
	return collectWithForcedPlan(ctx, s, q, s.sql(st), optOutArgs(keys, filter, before, limit), scanOptOut)
}

func optOutArgs(keys []string, filter *SuppressionFilter, before Cursor, limit int) []any {
	if !filter.Until.IsZero() && !filter.Until.After(before.At) {
		before = Cursor{At: filter.Until}
	}

	return []any{
		keys,
		filter.Tenant,
		filter.Channel,
		strings.ToLower(filter.Category),
		cursorTime(Cursor{At: filter.Since}),
		storedTime(before.At),
		pgUUID(before.ID),
		limit,
	}
}

func scanOptOut(row pgx.CollectableRow) (Suppression, error) {
	entry := Suppression{Reason: notifyqtype.SuppressionUnsubscribe, Provider: FromPreference, Source: FromPreference}
	err := row.Scan(
		(*[16]byte)(&entry.ID),
		(*[16]byte)(&entry.Owner),
		&entry.Tenant,
		&entry.Channel,
		&entry.Address,
		&entry.isDevice,
		&entry.Category,
		&entry.chosenChannel,
		timeScanner{&entry.CreatedAt},
		&entry.Except,
	)
	return entry, err
}

// newestFirst is the order of the suppression list.
func newestFirst(a, b Suppression) int {
	return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), bytes.Compare(b.ID[:], a.ID[:]))
}

// SameScope reports whether two entries say the same about the same known address.
func (e *Suppression) SameScope(other *Suppression) bool {
	return e.Address == other.Address &&
		e.Tenant == other.Tenant &&
		e.AllTenants == other.AllTenants &&
		e.Channel == other.Channel &&
		e.Reason == other.Reason &&
		strings.EqualFold(e.Category, other.Category)
}

// OverriddenOn reports whether e is derived for a parent of channel, and entries have the same opt-out for channel itself. Only
// that one knows what the user has turned on there since.
func (e *Suppression) OverriddenOn(channel string, entries []Suppression) bool {
	if e.Owner == uuid.Nil || e.Channel == channel {
		return false
	}
	return slices.ContainsFunc(entries, func(own Suppression) bool {
		return own.Owner == e.Owner && own.Channel == channel && own.Category == e.Category
	})
}

// hasScopeOf reports whether one of the entries has the same scope as e.
func hasScopeOf(entries []Suppression, e *Suppression) bool {
	return slices.ContainsFunc(entries, func(other Suppression) bool { return other.SameScope(e) })
}

// WithoutUserOptOuts drops the exported entries that users' preferences still stand for. A stored copy would outlast an opt-in.
func (s *Store) WithoutUserOptOuts(ctx context.Context, q Querier, entries []Suppression) ([]Suppression, error) {
	var filter SuppressionFilter
	for i := range entries {
		if entries[i].isPreference() && entries[i].Address != "" {
			filter.Addresses = append(filter.Addresses, entries[i].Address)
		}
	}

	derived, err := s.UserOptOuts(ctx, q, filter)
	if err != nil {
		return nil, err
	}

	byAddress := map[string][]Suppression{}
	for _, e := range derived {
		byAddress[e.Address] = append(byAddress[e.Address], e)
	}

	isDerived := func(e Suppression) bool {
		return e.isPreference() && hasScopeOf(byAddress[e.Address], &e)
	}
	return slices.DeleteFunc(entries, isDerived), nil
}

func (e *Suppression) isPreference() bool {
	return e.Provider == FromPreference && e.Reason == notifyqtype.SuppressionUnsubscribe
}

var (
	categoryOffSQL = register(`
select max(p.category_off_at) from (select * from @user_preferences p where p.tenant = $1 and p.ref = $2::uuid and p.category = $3 offset 0) p`)

	// The row becomes a reset that is dated 1970. That affects no notice. source_at has the real time, so that an earlier sign-up
	// cannot import the opt-out again.
	clearPreferenceSQL = register(`
update @user_preferences p set enabled = true, changed_at = 'epoch', reset_at = 'epoch',
       source = '', source_at = coalesce($5::timestamptz, statement_timestamp())
 where p.tenant = $1 and p.ref = $2::uuid and p.category = $3 and p.channel = $4 and coalesce(p.changed_at < $5::timestamptz, not p.enabled)
   and not (p.enabled and ` + IsResetSQL + `)
returning true`)

	// The lock keeps an erasure from leaving a row behind.
	lockUserForResetSQL = register(`select statement_timestamp() from @users u where u.ref = $1::uuid and not u.erasing for key share`)

	// $5 is the time of a replayed reset, $6 is when the category was turned off, and $7 is the time to store. After a SELECT
	// instead of VALUES, Citus would not pass the parameters to ON CONFLICT.
	resetPreferenceSQL = register(`
insert into @user_preferences as p (tenant, ref, category, channel, enabled, changed_at, reset_at)
values ($1::text, $2::uuid, $3::text, $4::text, false, $7::timestamptz, $7::timestamptz)
on conflict (tenant, ref, category, channel) do update set enabled = false, changed_at = excluded.changed_at, reset_at = excluded.reset_at
 where p.changed_at < excluded.changed_at
   and (p.changed_at <= $6::timestamptz or not ` + IsResetSQL + ` and (not p.enabled or $5::timestamptz is not null))
returning true`)
)

// ResetPreference returns a channel of a category to its default. It removes any choice from before at, or only an opt-out if at
// is zero. If the whole category is off, the row is dated: it exempts this channel, and keeps the others off. q must be a
// transaction.
func (s *Store) ResetPreference(
	ctx context.Context, q Querier, tenant string, ref uuid.UUID, category, channel string, at time.Time,
) (bool, error) {
	var off time.Time
	if err := q.QueryRow(ctx, s.sql(categoryOffSQL), tenant, pgUUID(ref), category).Scan(timeScanner{&off}); err != nil {
		return false, err
	}

	st := clearPreferenceSQL
	args := []any{tenant, pgUUID(ref), category, channel, optionalTime(at)}
	if !off.IsZero() {
		var now time.Time
		err := q.QueryRow(ctx, s.sql(lockUserForResetSQL), pgUUID(ref)).Scan(timeScanner{&now})
		if errors.Is(err, pgx.ErrNoRows) {
			return false, nil
		}
		if err != nil {
			return false, err
		}

		st = resetPreferenceSQL
		args = append(args, storedTime(off), storedTime(cmp.Or(at, now)))
	}

	changed, err := collect(ctx, q, s.sql(st), args, pgx.RowTo[bool])
	if err != nil {
		return false, err
	}
	return len(changed) > 0, nil
}

// RemoveUserOptOuts resets the preferences behind the entries that removal selects by ID or address, and returns the number of entries.
// A device's entry needs its ID, because applications clear a token's entries whenever it is registered.
func (s *Store) RemoveUserOptOuts(ctx context.Context, q Querier, removal Removal) (int, error) {
	found, err := s.UserOptOuts(ctx, q, removal.SuppressionFilter)
	if err != nil {
		return 0, err
	}
	if removal.ID == uuid.Nil {
		found = slices.DeleteFunc(found, func(entry Suppression) bool { return entry.isDevice })
	}

	var events []Suppression
	for _, entry := range found {
		if err := s.resetOptOut(ctx, q, &entry); err != nil {
			return 0, err
		}

		// The address stays unsubscribed while another preference stands for the same entry.
		others, err := s.UserOptOuts(ctx, q, SuppressionFilter{Addresses: []string{entry.Address}})
		if err != nil {
			return 0, err
		}
		if entry.isDevice || removal.Silent || hasScopeOf(others, &entry) {
			continue
		}

		entry.Provider = ""
		entry.CreatedAt = removal.eventTime()
		entry.Automatic = true
		entry.Event = removal.Event
		events = append(events, entry)
	}

	return len(found), s.AnnounceOptOuts(ctx, q, Secret{}, notifyqtype.TopicSuppressionRemoved, events)
}

// resetOptOut resets the preference from which e is derived, and writes the restore event.
func (s *Store) resetOptOut(ctx context.Context, q Querier, e *Suppression) error {
	if _, err := s.ResetPreference(ctx, q, e.Tenant, e.Owner, e.Category, e.chosenChannel, time.Time{}); err != nil {
		return err
	}

	return s.WriteRestoreEvents(ctx, q, func(secret *Secret) []journal.Event {
		return []journal.Event{{
			Type:        notifyqtype.TopicPreferenceChanged,
			Tenant:      e.Tenant,
			ProfileHash: secret.Pseudonym(NameProfile, e.Owner.String()),
			Category:    e.Category,
			Channel:     e.chosenChannel,
			Removed:     true,
		}}
	})
}

// HashOptOutsOf stores the opt-outs of users as hashes of their addresses. Call it before deleting their preferences or contacts.
func (s *Store) HashOptOutsOf(ctx context.Context, q Querier, tenant string, refs ...string) error {
	filter := &SuppressionFilter{Tenant: &tenant}
	before := Cursor{At: farFuture, ID: uuid.Max}
	found, err := s.readOptOuts(ctx, q, optOutsByUserSQL, refs, filter, before, math.MaxInt32)
	if err != nil {
		return err
	}
	return s.HashOptOuts(ctx, q, found)
}

// HashOptOuts stores derived entries as hashes. It omits devices, whose next user is somebody else. The entries start now,
// so they do not apply to the addresses' other current users; see Spares.
func (s *Store) HashOptOuts(ctx context.Context, q Querier, derived []Suppression) error {
	var kept []Suppression
	for _, e := range derived {
		if !e.isDevice {
			kept = append(kept, Suppression{
				Address:  e.Address,
				Tenant:   e.Tenant,
				Channel:  e.Channel,
				Category: e.Category,
				Reason:   e.Reason,
				Provider: e.Provider,
				Erased:   true,
			})
		}
	}

	_, err := s.AddSuppressions(ctx, q, kept)
	return err
}

var contactsSinceSQL = register(`
select k.canonical, k.tenant, k.channel, k.registered_at, k.ref, u.id
  from (select * from @user_contacts k where k.canonical = any($1::text[]) offset 0) k
 cross join lateral (select u.id from @users u where u.ref = k.ref offset 0) u`)

// findSpared prepares entries for Spares. It runs no statement unless an entry is an erased user's opt-out.
func (s *Store) findSpared(ctx context.Context, q Querier, byAddress map[string][]Suppression) error {
	var addresses []string
	for address, entries := range byAddress {
		if slices.ContainsFunc(entries, func(e Suppression) bool { return e.ofErasedUser() }) {
			addresses = append(addresses, address)
		}
	}

	if addresses == nil {
		return nil
	}

	return s.Query(ctx, q, s.sql(contactsSinceSQL), []any{addresses}, func(rows pgx.Rows) error {
		var address, tenant, channel string
		var since time.Time
		var user sparedUser
		targets := []any{&address, &tenant, &channel, timeScanner{&since}, (*[16]byte)(&user.ref), &user.id}

		_, err := pgx.ForEachRow(rows, targets, func() error {
			for i := range byAddress[address] {
				e := &byAddress[address][i]
				inScope := e.Tenant == tenant && e.CoversChannel(channel)
				if e.ofErasedUser() && inScope && since.Before(e.CreatedAt) {
					e.spared = append(e.spared, user)
				}
			}
			return nil
		})
		return err
	})
}

// ofErasedUser is false for an entry that was imported with its address, because its user may be any of the current ones.
func (e *Suppression) ofErasedUser() bool { return e.Source == FromPreference && e.Address == "" }

type sparedUser struct {
	ref uuid.UUID
	id  string
}

// Spares reports whether e is known to be another person's opt-out, for the user with that ref. It is if it was left by an
// erased user while this one already had the address.
func (e *Suppression) Spares(ref uuid.UUID) bool {
	return slices.ContainsFunc(e.spared, func(u sparedUser) bool { return u.ref == ref })
}

// SparesJob is Spares for the user of a job. A derived entry spares every user, whose own preferences decide.
func (e *Suppression) SparesJob(user string) bool {
	if user == "" {
		return false
	}
	if e.Owner != uuid.Nil {
		return true
	}
	return slices.ContainsFunc(e.spared, func(u sparedUser) bool { return u.id == user })
}
