package cli

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

func limitsCommand() command {
	return command{
		name: "limits", args: "[show|set|pause|resume|delete TENANT]", summary: "list or change tenants' limits, or pause a tenant",
		more:    "set changes only the given limits, and 0 removes one. delete removes all limits, including a pause.",
		example: "notifyq limits set acme -rate 50 -daily EMAIL=10000 -reason upgrade",
		prepare: func(flags *flag.FlagSet) run {
			change, reason := bindLimits(flags), bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				switch {
				case (len(args) > 0 && args[0] == "set") != change.given:
					return usageError("set needs at least one limit, and other actions take none")
				case len(args) == 0:
					return explainMissingRoute(s.listLimits(ctx))
				case len(args) != 2 || args[1] == "":
					return usageError("expected an action and one tenant")
				case args[1] == "*" && (args[0] == "set" || args[0] == "pause"): // it means all tenants in API_KEYS
					return usageError("limits apply to one tenant, and * is not a wildcard")
				}
				return s.limitsAction(ctx, args[0], args[1], change, reason)
			}
		},
	}
}

type storedLimits struct {
	Tenant                          string
	RatePerSecond                   float64
	Quotas                          map[string]struct{ Daily, Monthly int64 }
	Backlog, HorizonSeconds, Weight int
	Paused                          bool
}

var limitColumns = []column{{name: "TENANT"}, {name: "STATE"}, {name: "RATE"}, {name: "BACKLOG"}, {name: "HORIZON"}, {name: "WEIGHT"}, {name: "QUOTAS"}}

func (l *storedLimits) cells() []string {
	state, rate, backlog, horizon := "active", "unlimited", "unlimited", "365d"
	if l.Paused {
		state = "paused"
	}
	if l.RatePerSecond > 0 {
		rate = strconv.FormatFloat(l.RatePerSecond, 'f', -1, 64) + "/s"
	}
	if l.Backlog > 0 {
		backlog = number(l.Backlog)
	}
	if l.HorizonSeconds%secondsPerDay != 0 {
		horizon = (time.Duration(l.HorizonSeconds) * time.Second).String()
	} else if l.HorizonSeconds > 0 {
		horizon = strconv.Itoa(l.HorizonSeconds/secondsPerDay) + "d"
	}
	return []string{l.Tenant, state, rate, backlog, horizon, strconv.Itoa(max(l.Weight, 1)), l.quotas()}
}

func (l *storedLimits) quotas() string {
	var all []string
	for _, channel := range slices.Sorted(maps.Keys(l.Quotas)) {
		q := l.Quotas[channel]
		if q.Daily > 0 {
			all = append(all, fmt.Sprintf("%s %d/day", channel, q.Daily))
		}
		if q.Monthly > 0 {
			all = append(all, fmt.Sprintf("%s %d/month", channel, q.Monthly))
		}
	}
	if len(all) == 0 {
		return "none"
	}
	return strings.Join(all, ", ")
}

func (s *session) listLimits(ctx context.Context) error {
	all, err := s.allPages(ctx, "/limits", url.Values{})
	if err != nil {
		return err
	}
	return printItems(s, all, "No tenant has limits.", limitColumns, (*storedLimits).cells)
}

func (s *session) limitsAction(ctx context.Context, action, tenant string, change *limitsChange, reason *string) (err error) {
	path := "/tenants/" + url.PathEscape(tenant) + "/limits"
	var l storedLimits
	var raw json.RawMessage
	switch action {
	case "show":
		raw, err = s.get(ctx, path, &l)
	case "set", "pause", "resume":
		if action != "set" {
			change.Paused = new(action == "pause")
		}
		if err = s.needReason(ctx, reason); err == nil {
			change.Reason = *reason
			raw, err = s.request(ctx, http.MethodPatch, path, change, &l)
		}
	case "delete":
		if err = s.needReason(ctx, reason); err == nil {
			raw, err = s.request(ctx, http.MethodDelete, path+"?reason="+url.QueryEscape(*reason), nil, &l)
		}
	default:
		return usageError("unknown action %s: expected show, set, pause, resume or delete", action)
	}
	switch {
	case err != nil:
		return err
	case s.json:
		return s.object(raw)
	}
	c := l.cells()
	s.facts("Tenant", c[0], "State", c[1], "Rate", c[2], "Backlog", c[3], "Horizon", c[4], "Weight", c[5], "Quotas", c[6])
	return nil
}
