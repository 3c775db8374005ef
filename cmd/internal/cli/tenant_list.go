package cli

import (
	"cmp"
	"context"
	"flag"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func tenantsCommand() command {
	return command{
		name: "tenants", summary: "list active tenants with their backlogs, usage and quotas",
		more:    "A tenant is active if it has a stored job, its own limits or usage this month. Days and months are in UTC.",
		example: "notifyq tenants -tenant acme",
		prepare: func(flags *flag.FlagSet) run {
			query := url.Values{}
			flags.Func("tenant", "show only this `tenant`", func(value string) error { query.Set("tenant", value); return nil })
			return func(s *session, ctx context.Context, args []string) error {
				if len(args) > 0 {
					return usageError("unexpected argument; did you mean -tenant %s?", args[0])
				}
				found, err := s.allPages(ctx, "/tenants", query)
				if err != nil {
					return explainMissingRoute(err)
				}
				return printItems(s, found, "No active tenants found. Names are case-sensitive.", tenantColumns, tenantRow)
			}
		},
	}
}

var tenantColumns = []column{{name: "TENANT"}, {name: "STATE"}, {name: "BACKLOG"}, {name: "SENT TODAY", minWidth: 16}, {name: "SENT THIS MONTH", minWidth: 16}}

func tenantRow(t *api.TenantSummary) []string {
	state, backlog := "active", number(t.Backlog)
	if t.Limits.Paused {
		state = "paused"
	}
	if t.BacklogCapped {
		backlog += "+"
	}
	limits := (*storedLimits)(&t.Limits).effective()
	return []string{
		t.Tenant, state, backlog + ofLimit(int64(limits.Backlog)),
		sentByChannel(t.SentToday, limits.Quotas, func(q api.Quota) int64 { return q.Daily }),
		sentByChannel(t.SentThisMonth, limits.Quotas, func(q api.Quota) int64 { return q.Monthly }),
	}
}

// sentByChannel lists the channels that have usage or a quota in one period.
func sentByChannel(sent map[string]int64, quotas map[string]api.Quota, period func(api.Quota) int64) string {
	channels := slices.AppendSeq(slices.Collect(maps.Keys(sent)), maps.Keys(quotas))
	slices.Sort(channels)
	var all []string
	for _, channel := range slices.Compact(channels) {
		if n, quota := sent[channel], period(quotas[channel]); n > 0 || quota > 0 {
			all = append(all, channel+" "+number(int(n))+ofLimit(quota))
		}
	}
	return cmp.Or(strings.Join(all, "; "), "0")
}

func ofLimit(limit int64) string {
	if limit <= 0 {
		return ""
	}
	return " of " + number(int(limit))
}
