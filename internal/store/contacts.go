package store

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/notifyqtype"
)

// This file has the statements on the tables of package users that erasure needs.

var userStoredSQL = register(`select count(*) > 0 from @users u where u.tenant = $1 and u.id = $2 and not u.erasing`)

// UserStored reports whether package users has the user, and has not begun to erase them.
func (s *Store) UserStored(ctx context.Context, q Querier, tenant, id string) (stored bool, err error) {
	err = q.QueryRow(ctx, s.sql(userStoredSQL), tenant, id).Scan(&stored)
	return stored, err
}

var usersOfAddressesSQL = register(`
select distinct u.tenant, u.id from (select k.ref from @user_contacts k where k.canonical = any($1::text[]) order by k.canonical offset 0) k
 cross join lateral (select u.tenant, u.id, u.erasing from @users u where u.ref = k.ref offset 0) u
 where not u.erasing and coalesce(u.tenant = $2::text, true) order by 1, 2 limit $3`)

// UsersOfAddresses returns the users who have or had one of the canonical addresses.
func (s *Store) UsersOfAddresses(
	ctx context.Context, q Querier, addresses []string, tenant *string, limit int,
) ([]UserKey, error) {
	var all []UserKey
	args := []any{addresses, tenant, limit}
	err := s.Query(ctx, q, s.sql(usersOfAddressesSQL), args, collectInto(&all, pgx.RowToStructByPos[UserKey]))
	return all, err
}

var eraseContactsSQL = register(`
delete from @user_contacts c
 where c.canonical = any($1::text[]) and coalesce(c.tenant = $2::text, true) and coalesce(c.registered_at < $3::timestamptz, true)`)

// EraseContacts removes canonical addresses from the users that have or had them. Those users keep their opt-outs,
// and so do the addresses. Unless before is zero, newer contacts remain.
func (s *Store) EraseContacts(ctx context.Context, q Querier, addresses []string, tenant *string, before time.Time) error {
	derived, err := s.UserOptOuts(ctx, q, SuppressionFilter{Addresses: addresses, Tenant: tenant})
	if err != nil {
		return err
	}

	selectAll := func(uuid.UUID, *Suppression) bool { return true }
	if err := s.keepOptOuts(ctx, q, addresses, tenant, selectAll); err != nil {
		return err
	}
	if err := s.HashOptOuts(ctx, q, derived); err != nil {
		return err
	}

	_, err = q.Exec(ctx, s.sql(eraseContactsSQL), addresses, tenant, optionalTime(before))
	return err
}

// KeepOptOuts copies the unsubscribe entries of canonical addresses into the preferences of their previous owners, if another
// user has the address now. That user can remove the entries by opting in.
func (s *Store) KeepOptOuts(ctx context.Context, q Querier, addresses []string, tenant string) error {
	return s.keepOptOuts(ctx, q, addresses, &tenant, nil)
}

// ShareOptOuts copies the entries with the given IDs into the preferences of all users of their addresses. One user's opt-in can
// then remove the entries without subscribing the others.
func (s *Store) ShareOptOuts(ctx context.Context, q Querier, addresses []string, tenant string, ids []uuid.UUID) error {
	if len(ids) == 0 {
		return nil
	}
	return s.keepOptOuts(ctx, q, addresses, &tenant, func(_ uuid.UUID, e *Suppression) bool {
		return slices.Contains(ids, e.ID)
	})
}

var pastAddressesSQL = register(`
select k.canonical from unnest($2::text[]::uuid[]) u (ref)
 cross join lateral (select * from @user_contacts k where k.tenant = $1 and k.ref = u.ref offset 0) k
 where k.removed_at is not null and not k.device`)

// KeepPastOptOuts copies the unsubscribe entries of users' past addresses into their preferences, so that HashOptOutsOf stores them
// for their current addresses too. Call it before deleting the users.
func (s *Store) KeepPastOptOuts(ctx context.Context, q Querier, tenant string, refs ...string) error {
	addresses, err := collect(ctx, q, s.sql(pastAddressesSQL), []any{tenant, refs}, pgx.RowTo[string])
	if err != nil {
		return err
	}
	if len(addresses) == 0 {
		return nil
	}

	slices.Sort(addresses)
	return s.keepOptOuts(ctx, q, slices.Compact(addresses), &tenant, func(ref uuid.UUID, _ *Suppression) bool {
		return slices.Contains(refs, ref.String())
	})
}

// IsOptOutOf reports whether an entry of a contact's address is that user's own choice, and when they last made it. Entries
// and repeats from until on are another owner's. until is zero if there is none.
func (e *Suppression) IsOptOutOf(ref uuid.UUID, tenant, channel string, until time.Time) (at time.Time, ok bool) {
	whileOwned := func(t time.Time) bool { return until.IsZero() || t.Before(until) }

	at = e.CreatedAt
	if e.repeatedAt.After(at) && whileOwned(e.repeatedAt) {
		at = e.repeatedAt
	}

	inScope := e.CoversChannel(channel) && (e.Tenant == tenant || e.AllTenants)
	isOwn := whileOwned(e.CreatedAt) && !e.Spares(ref)
	return at, e.Reason == notifyqtype.SuppressionUnsubscribe && inScope && isOwn
}

var (
	// An entry of a past address is its previous owner's if it was created before another user had the address alone.
	addressOwnersSQL = register(`
select k.tenant, k.ref, k.channel, k.canonical, case when o.since is not null then greatest(k.removed_at, o.since) end
  from (select * from @user_contacts k where k.canonical = any($1::text[]) offset 0) k
 cross join lateral (select min(o.registered_at) as since from @user_contacts o
                      where k.removed_at is not null and o.canonical = k.canonical and o.tenant || '' = k.tenant
                        and o.channel || '' = k.channel and o.removed_at is null) o
 where not k.device and coalesce(k.tenant = $2::text, true) and ($3::boolean or o.since is not null)`)

	// The user's lock keeps an erasure from leaving a row behind. Without the CTE, Citus generates invalid SQL.
	keepOptOutsSQL = register(`
with kept as materialized (
    select u.tenant, u.ref, x.category, x.channel, x.at
      from (select x.ref::uuid as ref, x.category, x.channel, max(x.at::timestamptz) as at
              from unnest($1::text[], $2::text[], $3::text[], $4::text[]) x (ref, category, channel, at) group by 1, 2, 3 order by 1, 2, 3) x
     cross join lateral (select u.tenant, u.ref from @users u where u.ref = x.ref and not u.erasing for key share) u
)
insert into @user_preferences as p (tenant, ref, category, channel, enabled, changed_at, source, source_at)
select k.tenant, k.ref, k.category, k.channel, false, k.at, 'address'::text, k.at from kept k
on conflict (tenant, ref, category, channel) do update
   set enabled = false, changed_at = excluded.changed_at, source = excluded.source, source_at = excluded.source_at
 where p.changed_at < excluded.changed_at
returning 1`)
)

// keepOptOuts implements KeepOptOuts. If selects is set, it chooses among all users who have or had the addresses, and their entries.
func (s *Store) keepOptOuts(
	ctx context.Context, q Querier, addresses []string, tenant *string, selects func(ref uuid.UUID, e *Suppression) bool,
) error {
	args := []any{addresses, tenant, selects != nil}
	owners, err := collectWithForcedPlan(ctx, s, q, s.sql(addressOwnersSQL), args, scanAddressOwner)
	if err != nil {
		return err
	}
	if len(owners) == 0 {
		return nil
	}

	entries, err := s.ReadSuppressions(ctx, q, addresses)
	if err != nil {
		return err
	}

	var refs, categories, channels, times []string
	for _, owner := range owners {
		for _, e := range entries[owner.address] {
			at, ok := e.IsOptOutOf(owner.ref, owner.tenant, owner.channel, owner.until.Time)
			if !ok {
				continue
			}
			if selects != nil && !selects(owner.ref, &e) {
				continue
			}
			if !e.ExpiresAt.IsZero() { // a preference cannot expire
				continue
			}

			refs = append(refs, owner.ref.String())
			categories = append(categories, strings.ToLower(e.Category))
			channels = append(channels, owner.channel)
			times = append(times, at.UTC().Format(time.RFC3339Nano))
		}
	}
	if refs == nil {
		return nil
	}

	return s.Query(ctx, q, s.sql(keepOptOutsSQL), []any{refs, categories, channels, times}, skipRows)
}

// addressOwner is a user who has or had an address.
type addressOwner struct {
	tenant  string
	channel string
	address string
	ref     uuid.UUID
	until   pgtype.Timestamptz
}

func scanAddressOwner(row pgx.CollectableRow) (addressOwner, error) {
	var o addressOwner
	err := row.Scan(&o.tenant, (*[16]byte)(&o.ref), &o.channel, &o.address, &o.until)
	return o, err
}
