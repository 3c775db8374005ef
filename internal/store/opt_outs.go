package store

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/wire/journal"
)

// A user's opt-out is stored once, in user_preferences. This file derives the suppression entries that it stands for, and stores
// them as hashes when the preference or the address is deleted.

// FromPreference is the Provider and the Source of an entry that stands for a user's opt-out.
const FromPreference = "preference"

// coversContactSQL mirrors policy.Covers.
const coversContactSQL = `starts_with(k.channel || '.', {row}.channel || '.')`

// An opt-out covers the user's current addresses and devices, and the past addresses that nobody has now. The ID starts with
// the user's ref, by which it is found again.
var optOutsTemplate = `
select * from (
    select x.id, p.ref, p.tenant, k.channel, k.canonical, k.device, p.category, p.channel as chosen, p.changed_at, x.later
      from {source}
     cross join lateral (
        select encode(substr(uuid_send(p.ref), 1, 10) || substr(sha256(convert_to(
                   concat_ws(' ', p.ref, p.category, p.channel, k.channel, k.canonical), 'UTF8')), 1, 6), 'hex')::uuid as id,
               array(select o.category from @user_preferences o
                      where o.tenant = p.tenant and o.ref = p.ref and o.enabled and o.changed_at > p.changed_at
                        and ` + strings.ReplaceAll(coversContactSQL, "{row}", "o") + `) as later
        offset 0) x
     where $1::text[] is not null and not p.enabled and ` + strings.ReplaceAll(coversContactSQL, "{row}", "p") + ` and p.category <> all(x.later)
       and (k.removed_at is null or not k.device and not exists (
               select from @user_contacts o
                where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.removed_at is null offset 0))
       and coalesce(p.tenant = $2::text, true) and $3::text in ('', k.channel) and $4::text in ('', p.category)
       and p.changed_at >= $5::timestamptz and (p.changed_at, x.id) < ($6::timestamptz, $7::uuid)
     order by p.changed_at desc fetch first ($8::bigint) rows with ties
) e order by e.changed_at desc, e.id desc limit $8::bigint`

const (
	preferencesOfContactSQL = ` k
     cross join lateral (select * from @user_preferences p where p.tenant = k.tenant and p.ref = k.ref offset 0) p`
	newestOptOutsSQL = `not p.enabled and p.changed_at between $5::timestamptz and $6::timestamptz order by p.changed_at desc offset 0) p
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
	optOutsByTenantSQL = register(optOutsTemplate, "{source}", `(select * from @user_preferences p where p.tenant = $2::text and `+newestOptOutsSQL)
	optOutsByTimeSQL   = register(optOutsTemplate, "{source}", `(select * from @user_preferences p where p.channel <> '' and `+newestOptOutsSQL)
)

// UserOptOuts returns the entries that users' preferences stand for. f must name an ID or addresses.
func (s *Store) UserOptOuts(ctx context.Context, q Querier, f SuppressionFilter) ([]Suppression, error) {
	if !f.lookup() {
		return nil, nil
	}
	return s.listOptOuts(ctx, q, &f, Mark{At: farFuture, ID: uuid.Max}, math.MaxInt32)
}

func (s *Store) listOptOuts(ctx context.Context, q Querier, f *SuppressionFilter, before Mark, limit int) ([]Suppression, error) {
	st, keys := optOutsByTimeSQL, []string{}
	switch {
	case f.Hash != nil, f.Reason != "" && f.Reason != SuppressUnsubscribe:
		return nil, nil
	case f.ID != uuid.Nil:
		first, last := uuid.Nil, uuid.Max
		copy(first[:10], f.ID[:])
		copy(last[:10], f.ID[:])
		all, err := s.readOptOuts(ctx, q, optOutsByIDSQL, []string{first.String(), last.String()}, f, before, math.MaxInt32)
		return slices.DeleteFunc(all, func(e Suppression) bool {
			return e.ID != f.ID || len(f.Addresses) > 0 && !slices.Contains(f.Addresses, e.Address)
		}), err
	case len(f.Addresses) > 0:
		st, keys = optOutsByAddressSQL, f.Addresses
	case f.Tenant != nil:
		st = optOutsByTenantSQL
	}
	return s.readOptOuts(ctx, q, st, keys, f, before, limit)
}

func (s *Store) readOptOuts(
	ctx context.Context, q Querier, st statement, keys []string, f *SuppressionFilter, before Mark, limit int,
) (all []Suppression, err error) {
	if !f.Until.IsZero() && !f.Until.After(before.At) {
		before = Mark{At: f.Until}
	}
	args := []any{keys, f.Tenant, f.Channel, strings.ToLower(f.Category), lowAt(Mark{At: f.Since}), stored(before.At), pgUUID(before.ID), limit}
	err = Query(ctx, q, s.sql(st), args, func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (Suppression, error) {
			e := Suppression{Reason: SuppressUnsubscribe, Provider: FromPreference, Source: FromPreference}
			err := row.Scan((*[16]byte)(&e.ID), (*[16]byte)(&e.Owner), &e.Tenant, &e.Channel, &e.Address, &e.device, &e.Category,
				&e.chosenChannel, timeScanner{&e.CreatedAt}, &e.Except)
			return e, err
		})
		return err
	})
	return all, err
}

// newestFirst is the order of the suppression list.
func newestFirst(a, b Suppression) int {
	return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), bytes.Compare(b.ID[:], a.ID[:]))
}

// SameScope reports whether two entries say the same about the same known address.
func (e *Suppression) SameScope(other *Suppression) bool {
	return e.Address == other.Address && e.Tenant == other.Tenant && e.AllTenants == other.AllTenants && e.Channel == other.Channel &&
		e.Reason == other.Reason && strings.EqualFold(e.Category, other.Category)
}

// WithoutUserOptOuts drops the exported entries that users' preferences still stand for. A stored copy would outlast an opt-in.
func (s *Store) WithoutUserOptOuts(ctx context.Context, q Querier, entries []Suppression) ([]Suppression, error) {
	var f SuppressionFilter
	for i := range entries {
		if entries[i].isPreference() && entries[i].Address != "" {
			f.Addresses = append(f.Addresses, entries[i].Address)
		}
	}
	derived, err := s.UserOptOuts(ctx, q, f)
	byAddress := map[string][]Suppression{}
	for _, e := range derived {
		byAddress[e.Address] = append(byAddress[e.Address], e)
	}
	return slices.DeleteFunc(entries, func(e Suppression) bool {
		return e.isPreference() && slices.ContainsFunc(byAddress[e.Address], func(d Suppression) bool { return d.SameScope(&e) })
	}), err
}

func (e *Suppression) isPreference() bool {
	return e.Provider == FromPreference && e.Reason == SuppressUnsubscribe
}

var removeOptOutSQL = register(`
delete from @user_preferences p where p.tenant = $1 and p.ref = $2::uuid and p.category = $3 and p.channel = $4 and p.enabled::int = 0
returning true`)

// RemoveUserOptOuts deletes the preferences behind the entries that r selects by ID or address, and returns the number of entries.
// A device's entry needs its ID, because applications clear a token's entries whenever it is registered.
func (s *Store) RemoveUserOptOuts(ctx context.Context, q Querier, r Removal) (int, error) {
	found, err := s.UserOptOuts(ctx, q, r.SuppressionFilter)
	if err != nil {
		return 0, err
	}
	found = slices.DeleteFunc(found, func(e Suppression) bool { return e.device && r.ID == uuid.Nil })
	var events []Suppression
	for _, e := range found {
		err := Query(ctx, q, s.sql(removeOptOutSQL), []any{e.Tenant, pgUUID(e.Owner), e.Category, e.chosenChannel}, discardRows)
		if err == nil {
			err = s.WriteRestoreEvents(ctx, q, func(k *Secret) []journal.Event {
				return []journal.Event{{
					Type: journal.PreferenceChanged, Tenant: e.Tenant, ProfileHash: k.Pseudonym(NameProfile, e.Owner.String()),
					Category: e.Category, Channel: e.chosenChannel, Removed: true,
				}}
			})
		}
		if err != nil {
			return 0, err
		}
		others, err := s.UserOptOuts(ctx, q, SuppressionFilter{Addresses: []string{e.Address}})
		if err != nil {
			return 0, err
		}
		if !e.device && !r.Silent && !slices.ContainsFunc(others, func(o Suppression) bool { return o.SameScope(&e) }) {
			e.Provider, e.CreatedAt, e.Automatic, e.Event = "", r.time(), true, r.Event
			events = append(events, e)
		}
	}
	return len(found), s.AnnounceOptOuts(ctx, q, TopicSuppressionRemoved, events)
}

func discardRows(rows pgx.Rows) error {
	rows.Close()
	return rows.Err()
}

// HashOptOutsOf stores the opt-outs of users as hashes of their addresses. Call it before deleting their preferences or contacts.
func (s *Store) HashOptOutsOf(ctx context.Context, q Querier, tenant string, refs ...string) error {
	found, err := s.readOptOuts(ctx, q, optOutsByUserSQL, refs, &SuppressionFilter{Tenant: &tenant}, Mark{At: farFuture, ID: uuid.Max}, math.MaxInt32)
	if err != nil {
		return err
	}
	return s.hashOptOuts(ctx, q, found)
}

// hashOptOuts leaves out devices, whose next user is somebody else. The entries start now, which spares the addresses' other users.
func (s *Store) hashOptOuts(ctx context.Context, q Querier, derived []Suppression) error {
	var kept []Suppression
	for _, e := range derived {
		if !e.device {
			kept = append(kept, Suppression{
				Address: e.Address, Tenant: e.Tenant, Channel: e.Channel, Category: e.Category, Reason: e.Reason, Provider: e.Provider, Erased: true,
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
	return Query(ctx, q, s.sql(contactsSinceSQL), []any{addresses}, func(rows pgx.Rows) error {
		var k Suppression
		var id string
		_, err := pgx.ForEachRow(rows, []any{&k.Address, &k.Tenant, &k.Channel, timeScanner{&k.CreatedAt}, (*[16]byte)(&k.Owner), &id}, func() error {
			for i := range byAddress[k.Address] {
				e := &byAddress[k.Address][i]
				if e.ofErasedUser() && e.Tenant == k.Tenant && e.Channel == k.Channel && k.CreatedAt.Before(e.CreatedAt) {
					e.spared = append(e.spared, sparedUser{k.Owner, id})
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
	return user != "" && (e.Owner != uuid.Nil || slices.ContainsFunc(e.spared, func(u sparedUser) bool { return u.id == user }))
}
