package store

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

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
	people, err := s.PeopleOfAddresses(ctx, q, addresses, tenant)
	if err != nil {
		return err
	}

	if err := s.keepOptOuts(ctx, q, addresses, tenant, true, isLasting); err != nil {
		return err
	}

	derived := slices.DeleteFunc(people.lastingOptOuts(), func(e Suppression) bool { return !slices.Contains(addresses, e.Address) })
	if err := s.HashOptOuts(ctx, q, derived); err != nil {
		return err
	}

	_, err = q.Exec(ctx, s.sql(eraseContactsSQL), addresses, tenant, optionalTime(before))
	return err
}

// KeepOptOuts copies the unsubscribe entries of canonical addresses into the preferences of their previous owners, if another
// user has the address now. That user can remove the entries by opting in.
func (s *Store) KeepOptOuts(ctx context.Context, q Querier, addresses []string, tenant string) error {
	return s.keepOptOuts(ctx, q, addresses, &tenant, false, isLasting)
}

// isLasting reports whether e may become a preference, which cannot expire.
func isLasting(e *Suppression) bool { return e.ExpiresAt.IsZero() }

// ShareOptOuts copies the entries with the given IDs into the preferences of all users of their addresses. One user's opt-in can
// then remove the entries without subscribing the others.
func (s *Store) ShareOptOuts(ctx context.Context, q Querier, addresses []string, tenant string, ids []uuid.UUID) error {
	if len(ids) == 0 {
		return nil
	}
	return s.keepOptOuts(ctx, q, addresses, &tenant, true, func(e *Suppression) bool { return slices.Contains(ids, e.ID) })
}

// An entry of a past address is its previous owner's if it was created before another user had the address alone.
var addressOwnersSQL = register(`
select k.tenant, k.ref, k.channel, k.canonical, case when o.since is not null then greatest(k.removed_at, o.since) end,
       case when k.vacated_at > k.removed_at then k.removed_at end, case when k.vacated_at > k.removed_at then k.vacated_at end
  from (select * from @user_contacts k where k.canonical = any($1::text[]) offset 0) k
 cross join lateral (select min(o.registered_at) as since from @user_contacts o
                      where k.removed_at is not null and o.canonical = k.canonical and o.tenant || '' = k.tenant
                        and o.channel || '' = k.channel and o.removed_at is null) o
 where not k.device and coalesce(k.tenant = $2::text, true) and ($3::boolean or o.since is not null)`)

// keepOptOuts implements KeepOptOuts for the selected entries. With allOwners, it serves all users who have or had the addresses.
func (s *Store) keepOptOuts(
	ctx context.Context, q Querier, addresses []string, tenant *string, allOwners bool, selects func(*Suppression) bool,
) error {
	args := []any{addresses, tenant, allOwners}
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

	var kept []NewChoice
	for _, owner := range owners {
		for _, e := range entries[owner.canonical] {
			if c, ok := e.choiceOf(owner.tenant, owner.ref, &owner.ownedContact); ok && selects(&e) {
				kept = append(kept, NewChoice{Choice: c, Ref: owner.ref})
			}
		}
	}
	return s.StoreChoices(ctx, q, kept)
}

// addressOwner is a user who has or had an address.
type addressOwner struct {
	ownedContact
	tenant string
	ref    uuid.UUID
}

func scanAddressOwner(row pgx.CollectableRow) (addressOwner, error) {
	var o addressOwner
	err := row.Scan(
		&o.tenant, (*[16]byte)(&o.ref), &o.channel, &o.canonical, timeScanner{&o.until}, timeScanner{&o.removedAt}, timeScanner{&o.vacatedAt},
	)
	return o, err
}

// A locked contact is being taken back or deleted. Waiting for it could deadlock two users who swap addresses.
var vacateAddressesSQL = register(`
with given_up as materialized (
    select k.canonical, k.channel, max(k.removed_at) as since
      from (select * from @user_contacts k where k.canonical = any($1::text[]) offset 0) k
     where k.tenant = $2::text and not k.device
     group by 1, 2
), earlier as materialized (
    select k.tenant, k.ref, k.channel, k.canonical, v.since from given_up v,
           lateral (select * from @user_contacts k
                     where k.canonical = v.canonical and k.tenant || '' = $2::text and k.channel || '' = v.channel and k.removed_at < v.since
                       for no key update skip locked) k
)
update @user_contacts k set vacated_at = e.since from earlier e
 where k.tenant = any(array[e.tenant]) and k.ref = any(array[e.ref]) and k.channel = any(array[e.channel])
   and k.canonical || '' = e.canonical`)

// VacateAddresses must follow the removal of canonical addresses from their users, and precede KeepOptOuts. It keeps the unsubscribe
// entries of those users from passing to the addresses' earlier owners.
func (s *Store) VacateAddresses(ctx context.Context, q Querier, addresses []string, tenant string) error {
	entries, err := s.ReadSuppressions(ctx, q, addresses)
	if err != nil {
		return err
	}

	isUnsubscribe := func(e Suppression) bool { return e.Reason == notifyqtype.SuppressionUnsubscribe }
	var unsubscribed []string
	for address, found := range entries {
		if slices.ContainsFunc(found, isUnsubscribe) {
			unsubscribed = append(unsubscribed, address)
		}
	}
	if unsubscribed == nil {
		return nil
	}

	_, err = q.Exec(ctx, s.sql(vacateAddressesSQL), unsubscribed, tenant)
	return err
}
