package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"slices"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func deliverabilityCommand() command {
	return command{
		name:    "deliverability",
		summary: "count delivered, bounced and complained jobs",
		more:    "The rates are hard bounces and complaints per sent job. Without -group, -since or -until, it counts the last 7 days.",
		example: "notifyq deliverability -tenant acme -by group",
		access:  "the scope read",
		prepare: func(flags *flag.FlagSet) run {
			query := url.Values{}
			for name, help := range map[string]string{
				"by":       "count by `field`: tenant (the default), group or category",
				"tenant":   "filter by `tenant`",
				"channel":  "filter by `channel`",
				"group":    "filter by group `name`, in all tenants unless -tenant is set",
				"category": "filter by `category`",
				"since":    "only jobs created since this `time`: 2h for two hours ago, or 2026-01-02T03:00:00Z",
				"until":    "only jobs created before this `time`",
			} {
				flags.Func(name, help, func(value string) error {
					query.Set(name, value)
					return nil
				})
			}

			return func(s *session, ctx context.Context, args []string) error {
				if len(args) > 0 {
					return usageError("unexpected argument; did you mean -tenant %s?", args[0])
				}

				if !query.Has("group") && !query.Has("since") && !query.Has("until") {
					query.Set("since", "7d")
				}

				for _, name := range []string{"since", "until"} {
					if at, err := s.moment("-"+name, api.TimeText(query.Get(name))); err != nil {
						return err
					} else if at != "" {
						query.Set(name, string(at))
					}
				}

				return s.deliverability(ctx, query)
			}
		},
	}
}

// A table omits the columns that have no values.
var deliverabilityColumns = []column{
	{name: "TENANT", minWidth: 8},
	{name: "GROUP", minWidth: 8},
	{name: "CATEGORY", minWidth: 8},
	{name: "CHANNEL", minWidth: 7},
	{name: "SENT"},
	{name: "DELIVERED"},
	{name: "DROPPED", dropOrder: 2},
	{name: "SOFT BOUNCED", dropOrder: 1},
	{name: "HARD BOUNCED"},
	{name: "COMPLAINED"},
}

func (s *session) deliverability(ctx context.Context, query url.Values) error {
	pages, err := s.allPages(ctx, "/deliverability", query)
	if err != nil {
		return explainMissingRoute(err)
	}

	sums, err := sumDeliveries(pages)
	if err != nil {
		return err
	}

	const none = "No sent jobs match. Names are case-sensitive, and -since selects older jobs."
	return printItems(s, sums, none, deliverabilityColumns, func(c *api.DeliverabilityCounts) []string {
		return []string{
			c.Tenant, string(c.Group), string(c.Category), c.Channel, number(c.Sent), number(c.Delivered), number(c.Dropped),
			number(c.Bounced - c.HardBounced), fmt.Sprintf("%s (%.2f%%)", number(c.HardBounced), 100*c.BounceRate),
			fmt.Sprintf("%s (%.2f%%)", number(c.Complained), 100*c.ComplaintRate),
		}
	})
}

// sumDeliveries adds up the items of all pages, because each page counts another range of jobs.
func sumDeliveries(items []json.RawMessage) ([]json.RawMessage, error) {
	var sums []*api.DeliverabilityCounts
	byName := map[[4]string]*api.DeliverabilityCounts{}
	for _, raw := range items {
		c := new(api.DeliverabilityCounts)
		if err := json.Unmarshal(raw, c); err != nil {
			return nil, err
		}

		if name := [4]string{c.Tenant, c.Channel, string(c.Group), string(c.Category)}; byName[name] != nil {
			byName[name].Add(c)
		} else {
			byName[name] = c
			sums = append(sums, c)
		}
	}

	slices.SortStableFunc(sums, func(a, b *api.DeliverabilityCounts) int {
		return cmp.Or(b.HardBounced+b.Complained-a.HardBounced-a.Complained, b.Sent-a.Sent)
	})

	lines := make([]json.RawMessage, len(sums))
	for i, c := range sums {
		var err error
		lines[i], err = json.Marshal(c)
		if err != nil {
			return nil, err
		}
	}
	return lines, nil
}
