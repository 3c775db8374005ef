package erase

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/action"
)

// keepOptOutsOfOwners calls keepSignUpOptOuts for the users who have one of the addresses, whether stored or in a request.
func keepOptOutsOfOwners(ctx context.Context, c *action.Client, addresses []string, tenant *string, matches func(string) bool) error {
	if !keepsSignUpOptOuts(c) {
		return nil
	}

	requested, err := c.Store.RequestedAddresses(ctx, c.Pool, tenant, time.Time{}, matches)
	if err != nil {
		return err
	}

	stored, err := c.Store.UsersOfAddresses(ctx, c.Pool, addresses, tenant, math.MaxInt32)
	if err != nil {
		return err
	}

	owners := map[string][]string{}
	for _, r := range requested {
		owners[r.Tenant] = append(owners[r.Tenant], r.User)
	}
	for _, u := range stored {
		owners[u.Tenant] = append(owners[u.Tenant], u.ID)
	}

	for name, ids := range owners {
		slices.Sort(ids)
		if err := keepSignUpOptOuts(ctx, c, name, slices.Compact(ids), matches); err != nil {
			return err
		}
	}
	return nil
}

// keepsSignUpOptOuts is false without package users, and in a replay, where the opt-outs have their own events.
func keepsSignUpOptOuts(c *action.Client) bool {
	return c.Users.Get().KeepSignUpOptOuts != nil && !c.IsReplay()
}

// keepSignUpOptOuts must precede the removal of sign-ups; see core.Users.
func keepSignUpOptOuts(ctx context.Context, c *action.Client, tenant string, ids []string, matches func(string) bool) error {
	if !keepsSignUpOptOuts(c) {
		return nil
	}
	return c.Users.Get().KeepSignUpOptOuts(ctx, tenant, ids, matches)
}
