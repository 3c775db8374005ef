package main

import (
	"context"
	"fmt"
	"reflect"

	"github.com/notifyq/notifyq"
)

// accountDrains returns the measurements of routes on which tenants have their own providers.
func accountDrains(o options) []measurement {
	drain := drainer(o.n(60_000, 2_000))
	fixed := func(tenants, accounts int, idle bool) func(*task) {
		return func(t *task) {
			t.Tenants = tenants
			t.Accounts = accounts
			t.IdleAccounts = idle
		}
	}
	manyTenants := func(t *task) { t.Tenants = o.n(10_000, 200) }

	return []measurement{
		{
			name:   "accounts",
			what:   "drain of a route with Accounts",
			figure: "jobs/s",
			contenders: []contender{
				drain("1 account", "notifyq drain", fixed(1, 1, false)),
				drain("100 accounts", "notifyq drain", fixed(100, 100, false)),
				drain("shared, 100 idle accounts", "notifyq drain", fixed(100, 100, true)),
			},
		},
		{
			name:   "lookups",
			what:   "drain of jobs spread evenly over 10,000 tenants, whose accounts come from LookUp",
			figure: "jobs/s",
			contenders: []contender{
				drain("LookUp", lookUpDrain, manyTenants),
				drain("one provider", "notifyq drain", manyTenants),
			},
			yardstick: "one provider",
		},
	}
}

// lookUpDrain lacks the prefix "notifyq", so comparisons with releases that have no LookUp skip it.
const lookUpDrain = "lookup drain"

// accountRoute returns the route of a task with accounts, or nil. All of its providers are p.
func accountRoute(t task, p notifyq.Provider) *notifyq.Route {
	route := &notifyq.Route{Failover: []notifyq.ProviderConfig{{Name: "shared", Provider: p}}}
	if t.Do == lookUpDrain {
		// Reflection lets the benchmark compile against those releases.
		lookUp := func(context.Context, string) (notifyq.Provider, error) { return p, nil }
		reflect.ValueOf(route).Elem().FieldByName("LookUp").Set(reflect.ValueOf(lookUp))
		return route
	}
	if t.Accounts == 0 {
		return nil
	}

	for i := range t.Accounts {
		route.Accounts = append(route.Accounts, notifyq.ProviderConfig{Name: fmt.Sprintf("tenant-%d", i), Provider: p})
	}
	route.ForTenant = func(tenant string) string {
		if t.IdleAccounts {
			return ""
		}
		return tenant
	}
	return route
}
