package cli

import (
	"context"
	"encoding/json"
	"flag"
	"net/url"
	"time"
)

func usageCommand() command {
	return command{
		name: "usage", summary: "show sent jobs by day, tenant and channel",
		more:    "Days are in UTC. Without -month, -from or -to, it shows the current month.",
		example: "notifyq usage -tenant acme -month 2026-01",
		prepare: func(flags *flag.FlagSet) run {
			query := url.Values{}
			for name, help := range map[string]string{
				"tenant": "filter by `tenant`", "channel": "filter by `channel`",
				"from": "first `day` to show, such as 2026-01-15", "to": "last `day` to show",
			} {
				flags.Func(name, help, func(value string) error { query.Set(name, value); return nil })
			}
			month := flags.String("month", "", "`month` to show, such as 2026-01")
			return func(s *session, ctx context.Context, args []string) error {
				if len(args) > 0 {
					return usageError("unexpected argument; did you mean -tenant %s?", args[0])
				}
				if err := selectMonth(query, *month); err != nil {
					return err
				}
				return s.listUsage(ctx, query)
			}
		},
	}
}

// selectMonth sets the range of days in query, unless it has one.
func selectMonth(query url.Values, month string) error {
	const layout = "2006-01"
	switch ranged := query.Has("from") || query.Has("to"); {
	case ranged && month != "":
		return usageError("-month cannot be combined with -from or -to")
	case ranged:
		return nil
	case month == "":
		month = time.Now().UTC().Format(layout)
	}
	first, err := time.Parse(layout, month)
	if err != nil {
		return usageError("-month must be a month such as 2026-01")
	}
	query.Set("from", first.Format(time.DateOnly))
	query.Set("to", first.AddDate(0, 1, -1).Format(time.DateOnly))
	return nil
}

type dailyUsage struct {
	Day, Tenant, Channel string
	Sent                 int
}

// listUsage prints nothing until it has every page, so that an error cannot leave a partial bill.
func (s *session) listUsage(ctx context.Context, query url.Values) error {
	var found []json.RawMessage
	for {
		var page struct {
			Items      []json.RawMessage
			NextCursor string
		}
		if _, err := s.get(ctx, "/usage?"+query.Encode(), &page); err != nil {
			return explainMissingRoute(err)
		}
		if found = append(found, page.Items...); page.NextCursor == "" {
			break
		}
		query.Set("cursor", page.NextCursor)
	}
	header := []column{{name: "DAY"}, {name: "TENANT", minWidth: 12}, {name: "CHANNEL", minWidth: 7}, {name: "SENT"}}
	return printItems(s, found, "No usage found.", header, func(u *dailyUsage) []string {
		return []string{u.Day, u.Tenant, u.Channel, number(u.Sent)}
	})
}
