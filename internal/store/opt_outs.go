package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A user's opt-out is stored once, in user_preferences. This file derives the suppression entries that it stands for, and stores
// them as hashes when the preference or the address is deleted.

// FromPreference is the Provider and the Source of an entry that stands for a user's opt-out.
const FromPreference = "preference"

// OptOuts returns the entries that the people's choices stand for.
func (people People) OptOuts() []Suppression {
	var entries []Suppression
	for _, p := range people {
		own := len(entries)
		for _, k := range p.contacts {
			if !k.isCovered() {
				continue
			}

			for _, off := range p.choicesAt(&k).OptOuts(k.channel) {
				// Two contacts with one address may both have a subchannel's entry.
				if e := p.entryOf(&off, &k); !hasScopeOf(entries[own:], &e) {
					entries = append(entries, e)
				}
			}
		}
	}
	return entries
}

// refBytesInID is how much of the user's ref starts the ID of her entries, by which they are found again.
const refBytesInID = 10

func (p *Person) entryOf(off *consent.Choice, k *ownedContact) Suppression {
	id := p.Ref
	sum := sha256.Sum256([]byte(strings.Join([]string{p.Ref.String(), off.Category, off.Channel, off.Channel, k.canonical}, " ")))
	copy(id[refBytesInID:], sum[:])

	return Suppression{
		ID:        id,
		Address:   k.canonical,
		Tenant:    p.Tenant,
		Channel:   off.Channel,
		Category:  off.Category,
		Reason:    notifyqtype.SuppressionUnsubscribe,
		Provider:  FromPreference,
		Source:    FromPreference,
		CreatedAt: off.SourceAt,
		ExpiresAt: off.ExpiresAt,
		Owner:     p.Ref,
		choices:   p.Choices,
		isDevice:  k.device,
	}
}

// matches reports whether f selects a derived entry.
func (f *SuppressionFilter) matches(e *Suppression) bool {
	isNamed := (f.ID == uuid.Nil || f.ID == e.ID) && (len(f.Addresses) == 0 || slices.Contains(f.Addresses, e.Address))
	inTenant := f.Tenant == nil || *f.Tenant == e.Tenant
	onChannel := unsetOrEqual(f.Channel, e.Channel) || (f.Inherited && e.CoversChannel(f.Channel))
	inPeriod := !e.CreatedAt.Before(f.Since) && (f.Until.IsZero() || e.CreatedAt.Before(f.Until))
	return isNamed && inTenant && onChannel && inPeriod && unsetOrEqual(strings.ToLower(f.Category), e.Category)
}

func (f *SuppressionFilter) mayMatchOptOuts() bool {
	return f.Hash == nil && unsetOrEqual(f.Reason, string(notifyqtype.SuppressionUnsubscribe))
}

// UserOptOuts returns the entries that users' choices stand for. filter must name an ID or addresses.
func (s *Store) UserOptOuts(ctx context.Context, q Querier, filter SuppressionFilter) ([]Suppression, error) {
	if !filter.mayMatchOptOuts() {
		return nil, nil
	}

	var people People
	var err error
	if filter.ID == uuid.Nil {
		people, err = s.PeopleOfAddresses(ctx, q, filter.Addresses, filter.Tenant)
	} else {
		first := uuid.Nil
		last := uuid.Max
		copy(first[:refBytesInID], filter.ID[:])
		copy(last[:refBytesInID], filter.ID[:])
		people, err = s.readPeople(ctx, q, peopleInRangeSQL, pgUUID(first), pgUUID(last))
	}
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(people.OptOuts(), func(e Suppression) bool { return !filter.matches(&e) }), nil
}

// This finds the users whose opt-outs may be entries. The second part has the whole categories of 0.10.0.
const newestOptOutsTemplate = `
select p.tenant, p.ref::text, p.at from (
    (select p.tenant, p.ref, p.category, p.channel, greatest(p.source_at, p.changed_at) as at from @user_preferences p
      where {scope} and not p.enabled and greatest(p.source_at, p.changed_at) between $4::timestamptz and $5::timestamptz
      order by greatest(p.source_at, p.changed_at) desc)
    union all
    (select p.tenant, p.ref, p.category, {all}, p.category_off_at from @user_preferences p
      where {scope} and p.category <> '' and p.category_off_at between $4::timestamptz and $5::timestamptz
      order by p.category_off_at desc)
    order by at desc offset 0) p
 where $3::text in ('', p.category)
   and exists (select from @user_contacts k where k.tenant = p.tenant and k.ref = p.ref and $2::text in ('', split_part(k.channel, '.', 1))
                  and split_part(p.channel, '.', 1) in ({all}, split_part(k.channel, '.', 1)) offset 0)
 order by p.at desc fetch first ($6::bigint) rows with ties`

var (
	tenantOptOutsSQL = register(newestOptOutsTemplate, "{scope}", `p.tenant = $1::text`, "{all}", allChannelsSQL)
	allOptOutsSQL    = register(newestOptOutsTemplate, "{scope}", `p.channel <> '' and $1::text is null`, "{all}", allChannelsSQL)
)

// listOptOuts returns at least the newest limit entries before a cursor, in any order. Only a lookup has those that follow a
// user from a past address, because no index has their times.
func (s *Store) listOptOuts(ctx context.Context, q Querier, filter SuppressionFilter, before Cursor, limit int) ([]Suppression, error) {
	const minBatch = 100

	last := Suppression{CreatedAt: before.At, ID: before.ID}
	wasListed := func(e Suppression) bool { return newestFirst(e, last) <= 0 }

	if filter.isLookup() || !filter.mayMatchOptOuts() {
		found, err := s.UserOptOuts(ctx, q, filter)
		return slices.DeleteFunc(found, wasListed), err
	}

	if filter.Until.IsZero() || filter.Until.After(before.At) {
		filter.Until = before.At.Add(time.Microsecond)
	}

	// An opt-out that she has reversed has no entry, so one batch may not fill the page.
	var found []Suppression
	for len(found) < limit && filter.Until.After(cmp.Or(filter.Since, farPast)) {
		batch, oldest, err := s.readNewestOptOuts(ctx, q, filter, max(limit+1, minBatch))
		if err != nil {
			return nil, err
		}

		found = append(found, slices.DeleteFunc(batch, wasListed)...)
		filter.Until = oldest
	}
	return found, nil
}

// readNewestOptOuts returns all entries that match filter from the time oldest on. It reads about limit opt-outs.
func (s *Store) readNewestOptOuts(
	ctx context.Context, q Querier, filter SuppressionFilter, limit int,
) (entries []Suppression, oldest time.Time, err error) {
	st := allOptOutsSQL
	if filter.Tenant != nil {
		st = tenantOptOutsSQL
	}

	family, _, _ := strings.Cut(filter.Channel, ".")
	until := storedTime(filter.Until.Add(-time.Nanosecond).Truncate(time.Microsecond))
	args := []any{filter.Tenant, family, strings.ToLower(filter.Category), cursorTime(Cursor{At: filter.Since}), until, limit}

	var count int
	var tenant, ref string
	var tenants, refs []string
	seen := map[string]bool{}
	err = s.Query(ctx, q, s.sql(st), args, func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&tenant, &ref, timeScanner{&oldest}}, func() error {
			count++
			if !seen[ref] {
				seen[ref] = true
				tenants = append(tenants, tenant)
				refs = append(refs, ref)
			}
			return nil
		})
		return err
	})
	if err != nil {
		return nil, time.Time{}, err
	}
	if count < limit { // there are no older ones
		oldest = filter.Since
	}
	if count == 0 {
		return nil, oldest, nil
	}

	var people People
	if err := s.QueryAll(ctx, q, s.peopleStmt(&people, peopleByKeySQL, tenants, refs)); err != nil {
		return nil, time.Time{}, err
	}

	filter.Since = oldest
	return slices.DeleteFunc(people.OptOuts(), func(e Suppression) bool { return !filter.matches(&e) }), oldest, nil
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

// RemoveUserOptOuts withdraws the opt-outs behind the entries that removal selects by ID or address, and returns the number of entries.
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
		var cleared []NewChoice
		for _, c := range entry.choices.Clear(entry.Category, entry.Channel, fromOperator) {
			cleared = append(cleared, NewChoice{Choice: c, Ref: entry.Owner, Now: true})
		}
		if err := s.StoreChoices(ctx, q, cleared); err != nil {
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

// HashOptOutsOf stores the opt-outs of users as hashes of their addresses. Call it before deleting their preferences or contacts.
func (s *Store) HashOptOutsOf(ctx context.Context, q Querier, tenant string, refs ...string) error {
	people, err := s.readPeople(ctx, q, peopleByKeySQL, slices.Repeat([]string{tenant}, len(refs)), refs)
	if err != nil {
		return err
	}
	return s.HashOptOuts(ctx, q, people.lastingOptOuts())
}

// lastingOptOuts is OptOuts without the entries of past addresses that will expire.
func (people People) lastingOptOuts() []Suppression {
	lasting := slices.Clone(people)
	for i, p := range people {
		lasting[i].Choices = p.Choices.Without(func(c consent.Choice) bool { return !c.ExpiresAt.IsZero() })
	}
	return lasting.OptOuts()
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
				SignUp:   e.SignUp,
				Erased:   true,
			})
		}
	}

	_, err := s.AddSuppressions(ctx, q, kept)
	return err
}

var contactsSinceSQL = register(`
select k.canonical, k.tenant, k.channel, k.registered_at, k.ref, coalesce((select u.id from @users u where u.ref = k.ref), '')
  from (select * from @user_contacts k where k.canonical = any($1::text[]) offset 0) k`)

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
				inScope := e.Tenant == tenant && consent.Narrower(e.Channel, channel) != ""
				if e.ofErasedUser() && inScope && (since.Before(e.CreatedAt) || e.isOfOtherSignUp(user.id)) {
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
// erased user while this one already had the address, or if it stands for another user's sign-up.
func (e *Suppression) Spares(ref uuid.UUID) bool {
	return slices.ContainsFunc(e.spared, func(u sparedUser) bool { return u.ref == ref })
}

// SparesJob is Spares for the user of a job.
func (e *Suppression) SparesJob(user string) bool {
	return user != "" && slices.ContainsFunc(e.spared, func(u sparedUser) bool { return u.id == user })
}
