package users

// This file makes the opt-outs of waiting sign-ups outlast an erasure or a purge; see signup.go.

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	optOutEntriesSQL = `
select distinct u.value::text from @notice_requests r, jsonb_array_elements(r.new_users) u
 where jsonb_contains(u.value, '{"preferences": [{"enabled": false}]}') and `

	usersOptOutEntriesSQL = optOutEntriesSQL + `array[r.tenant] && array[$1::text]
   and jsonb_path_query_array(r.new_users, '$[*].id') ?| $2::text[] and u.value ->> 'id' = any($2::text[])`
	tenantOptOutEntriesSQL = optOutEntriesSQL + `r.tenant = $1::text and num_nulls(r.new_users) = 0`
)

// keepSignUpOptOuts implements core.Users.KeepSignUpOptOuts. It does what a worker would have done with the sign-ups.
func (c *Client) keepSignUpOptOuts(ctx context.Context, tenant string, ids []string) error {
	const batch = 500

	if !c.replayedAt.IsZero() { // the hashes have their own events, and a later sign-up must stay as it is
		return nil
	}

	c = c.ForTenant(tenant)
	entries, err := c.optOutEntries(ctx, ids)
	if err != nil {
		return err
	}

	for part := range slices.Chunk(entries, batch) {
		err := c.applyEntries(ctx, part)
		if errors.Is(err, notifyq.ErrTenantMoved) || errors.Is(err, notifyq.ErrTenantPurging) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// eraseSignUps implements core.Users.EraseSignUps.
func (c *Client) eraseSignUps(ctx context.Context, tenant, id string) error {
	c = c.ForTenant(tenant)
	entries, err := c.optOutEntries(ctx, []string{id})
	if err != nil {
		return err
	}
	if len(entries) == 0 {
		return nil
	}

	err = c.inUnit(ctx, "erase sign-ups", nil, func(unit *store.Unit) error {
		return c.In(unit).takeSignUps(ctx, unit, id, entries)
	})
	if errors.Is(err, notifyq.ErrTenantMoved) || errors.Is(err, notifyq.ErrTenantPurging) {
		return nil
	}
	return err
}

// takeSignUps moves a user's opt-outs from the requests to her preferences. If she is not stored, they become hashes instead.
func (c *Client) takeSignUps(ctx context.Context, unit *store.Unit, id string, optOutEntries []string) error {
	if err := c.store.CheckWritable(ctx, unit, c.tenant); err != nil {
		return err
	}

	r := &requestReader{client: c}
	optOuts, err := r.readEntries(ctx, optOutEntries)
	if err != nil {
		return err
	}

	signUps, err := r.findSignUps(ctx, []string{id}, withoutLocks)
	if err != nil {
		return err
	}

	// This locks the requests, so nobody else stores her until the transaction ends.
	if err := c.store.EraseRequestedUser(ctx, unit, c.tenant, id, time.Time{}); err != nil {
		return err
	}

	stored, err := c.store.UserStored(ctx, unit, c.tenant, id)
	if err != nil {
		return err
	}
	if stored {
		return c.importSignUps(ctx, optOuts)
	}

	// Only a stored user's opt-outs can be hashed, so she is stored and erased again before anybody sees her.
	if _, err := c.addSignUps(ctx, signUps); err != nil {
		return err
	}

	ref, err := c.startErasure(ctx, unit, id)
	if err != nil {
		return err
	}
	if ref == "" { // she is invalid, or above the cap
		return nil
	}
	return c.exec(ctx, unit, finishErasureSQL, c.tenant, ref)
}

// optOutEntries returns nothing for a role that cannot read the requests.
func (c *Client) optOutEntries(ctx context.Context, ids []string) (entries []string, err error) {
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

		var entry string
		return c.query(ctx, unit, sql, args, []any{&entry}, func() error {
			entries = append(entries, entry)
			return nil
		})
	})
	return entries, err
}

// applyEntries stores the entries' users, and imports the preferences of those who were stored before.
func (c *Client) applyEntries(ctx context.Context, entries []string) error {
	r := &requestReader{client: c}
	signUps, err := r.readEntries(ctx, entries)
	if err != nil {
		return err
	}

	ids := make([]string, len(signUps))
	for i, s := range signUps {
		ids[i] = s.row.ID
	}

	if _, err := c.storeMissed(ctx, distinct(ids)); err != nil {
		return err
	}
	return c.importSignUps(ctx, signUps)
}
