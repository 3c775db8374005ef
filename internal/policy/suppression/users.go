package suppression

// This file applies users' opt-outs to the addresses that a job names without their user.

import (
	"context"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// usersOf returns the users who may have opted out, by address.
func (c Check) usersOf(ctx context.Context, found *batchLookup, jobs []*presend.Job) (map[string][]store.AddressUser, error) {
	var addresses []string
	for i, j := range jobs {
		if j.Rules.Has(store.RuleOptOuts | store.RulePastAddresses) {
			addresses = append(addresses, found.withoutUser(i, j)...)
		}
	}

	people, err := c.Store.PeopleOfAddresses(ctx, c.Pool, addresses, nil)
	if err != nil {
		return nil, err
	}
	return people.ByAddress(), nil
}

// awaitSignUps makes a job wait while a sign-up may have an opt-out for one of those addresses. Only a worker with package users
// can validate and store it. Login codes and essential jobs never wait.
func (c Check) awaitSignUps(ctx context.Context, found *batchLookup, jobs []*presend.Job) error {
	var indexes []int
	var claims []*store.Claimed
	for i, j := range jobs {
		if j.Rules.Has(store.RuleSignUpOptOuts) && len(found.withoutUser(i, j)) > 0 {
			indexes = append(indexes, i)
			claims = append(claims, j.Claimed)
		}
	}
	if claims == nil {
		return nil
	}

	policies, err := c.Categories.Policies(ctx, claims)
	if err != nil {
		return err
	}

	var tenants, addresses []string
	var named []*presend.Job // by address
	for n, i := range indexes {
		j := jobs[i]
		if ExemptionOf(j.Priority == store.HighPriority, j.Sensitive, policies[n]) != (Exemption{}) {
			continue
		}

		for _, address := range found.withoutUser(i, j) {
			tenants = append(tenants, j.Tenant)
			addresses = append(addresses, address)
			named = append(named, j)
		}
	}
	if named == nil {
		return nil
	}

	// Returning the error would delay the batch's login codes too.
	unread, err := c.Store.FindUnreadOptOuts(ctx, c.Pool, tenants, addresses)
	if err != nil {
		c.Logger.Warn("worker.gate_failed", "jobs", len(claims), "error", store.Describe(err))
		for _, j := range named {
			j.Verdict = presend.AwaitSignUp(j.Claimed, store.WaitsForPolicy)
		}
		return nil
	}

	for _, i := range unread {
		named[i].Verdict = presend.AwaitSignUp(named[i].Claimed, store.WaitsForOptOut)
	}
	return nil
}
