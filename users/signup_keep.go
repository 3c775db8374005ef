package users

// This file makes the opt-outs of waiting sign-ups outlast an erasure or a purge. It stores no user, and locks no request.

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// These find all entries of the users who have an opt-out, oldest first, because another entry may have the address.
const (
	optOutEntriesSQL = `
select e.id, e.entry, e.at from (
    select u.value ->> 'id' as id, u.value::text as entry, min(r.created_at) as first_at, max(r.created_at) as at,
           bool_or(jsonb_contains(u.value, '{"preferences": [{"enabled": false}]}')) over (partition by u.value ->> 'id') as opts_out
      from @notice_requests r, jsonb_array_elements(r.new_users) u
     where `

	usersOptOutEntriesSQL = optOutEntriesSQL + `array[r.tenant] && array[$1::text]
       and jsonb_path_query_array(r.new_users, '$[*].id') ?| $2::text[] and u.value ->> 'id' = any($2::text[])
     group by u.value) e where e.opts_out order by e.first_at, e.entry`
	tenantOptOutEntriesSQL = optOutEntriesSQL + `r.tenant = $1::text and num_nulls(r.new_users) = 0
     group by u.value) e where e.opts_out order by e.first_at, e.entry`
)

// A waitingEntry is an element of new_users, with the time of the latest request that has it.
type waitingEntry struct {
	text      string
	writtenAt time.Time
}

// keepSignUpOptOuts implements core.Users.KeepSignUpOptOuts.
func (c *Client) keepSignUpOptOuts(ctx context.Context, tenant string, ids []string, matches func(string) bool) error {
	const batch = 500

	if !c.replayedAt.IsZero() { // the hashes have their own events, and a later sign-up must stay as it is
		return nil
	}

	c = c.ForTenant(tenant)
	byUser, err := c.optOutEntries(ctx, ids)
	if err != nil {
		return err
	}

	r := &requestReader{client: c}
	for part := range slices.Chunk(slices.Collect(maps.Values(byUser)), batch) {
		err := r.keepOptOuts(ctx, slices.Concat(part...), matches)
		if errors.Is(err, notifyq.ErrTenantMoved) || errors.Is(err, notifyq.ErrTenantPurging) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// optOutEntries returns nothing for a role that cannot read the requests.
func (c *Client) optOutEntries(ctx context.Context, ids []string) (byUser map[string][]waitingEntry, err error) {
	sql := usersOptOutEntriesSQL
	args := []any{c.tenant, ids}
	if ids == nil {
		sql = tenantOptOutEntriesSQL
		args = []any{c.tenant}
	}

	err = c.inUnit(ctx, "find sign-ups", nil, func(unit *store.Unit) error {
		var readable bool
		if err := c.queryRow(ctx, unit, readsRequestsSQL).Scan(&readable); err != nil {
			return err
		}
		if !readable {
			return nil
		}

		unit.Defer(allowBitmapsSQL, nil, nil)

		var id string
		var entry waitingEntry
		byUser = map[string][]waitingEntry{}
		return c.query(ctx, unit, sql, args, []any{&id, &entry.text, &entry.writtenAt}, func() error {
			byUser[id] = append(byUser[id], entry)
			return nil
		})
	})
	return byUser, err
}

// keepOptOuts imports the preferences of stored users, whose own choices may outrank them. It hashes the other users' opt-outs.
func (r *requestReader) keepOptOuts(ctx context.Context, entries []waitingEntry, matches func(string) bool) error {
	c := r.client

	texts := make([]string, len(entries))
	for i, entry := range entries {
		texts[i] = entry.text
	}

	signUps, err := r.readSignUps(ctx, []byte("["+strings.Join(texts, ",")+"]"))
	if err != nil {
		return err
	}

	imports := map[string][]Preference{}
	firstValid := map[string]*signUp{}
	for i, s := range signUps {
		s.writtenAt = entries[i].writtenAt
		imports[s.row.ID] = append(imports[s.row.ID], s.imports...)
		if firstValid[s.row.ID] == nil && s.err() == nil {
			firstValid[s.row.ID] = s
		}
	}
	if err := c.importSignUps(ctx, signUps); err != nil {
		return err
	}

	var optOuts []store.Suppression
	for _, s := range signUps {
		if s.row.stored && s.row.err == nil { // with an error, she is being erased
			continue
		}

		if first := firstValid[s.row.ID]; first != nil && first != s { // only that one has her addresses
			continue
		}

		contacts, err := r.validContacts(ctx, s, matches)
		if err != nil {
			return err
		}
		optOuts = append(optOuts, c.optOutsOf(contacts, imports[s.row.ID])...)
	}

	return c.atomically(ctx, "keep opt-outs", func(q store.Querier) error { return c.store.HashOptOuts(ctx, q, optOuts) })
}

// validContacts returns a sign-up's valid addresses that match, even if the rest of its entry is invalid.
func (r *requestReader) validContacts(ctx context.Context, s *signUp, matches func(string) bool) ([]contact, error) {
	var all []contact
	for name, address := range s.givenAddresses {
		if address == nil || matches != nil && !matches(*address) {
			continue
		}

		channel, err := r.channel(ctx, "Addresses", name)
		if errors.Is(err, notifyq.ErrInvalid) {
			continue
		}
		if err != nil {
			return nil, err
		}

		if k, err := r.client.contactOf(channel, *address); err == nil {
			all = append(all, k)
		}
	}
	return all, nil
}

// optOutsOf returns the suppression entries that a new user's imports would stand for.
func (c *Client) optOutsOf(contacts []contact, imports []Preference) []store.Suppression {
	var all []store.Suppression
	for _, k := range contacts {
		for _, pref := range imports {
			if pref.Enabled || !pref.CategoryOff && !covers(pref.Channel, k.channel) {
				continue
			}

			all = append(all, store.Suppression{
				Address:  k.canonical,
				Tenant:   c.tenant,
				Channel:  string(k.channel),
				Category: strings.ToLower(pref.Category),
				Reason:   notifyqtype.SuppressionUnsubscribe,
				Provider: store.FromPreference,
			})
		}
	}
	return all
}
