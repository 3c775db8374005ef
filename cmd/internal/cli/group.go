package cli

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func groupCommand() command {
	return command{
		name:    "group",
		args:    "list [PREFIX] | show|pause|resume|cancel NAME",
		summary: "list groups, show a group's progress, or pause, resume or cancel it",
		more: "Pausing or cancelling stops new sends within two seconds. Cancelled jobs cannot be redriven.\n" +
			"With a key for all tenants, list covers every tenant. The other actions cover only the default tenant,\n" +
			"unless you pass -tenant or -all-tenants.",
		example: "notifyq group show news-12",
		access:  "the scope read, or operate for changes",
		prepare: func(flags *flag.FlagSet) run {
			tenant := flags.String("tenant", "", "the group's `tenant`, if the API key has access to all tenants")
			all := flags.Bool("all-tenants", false, "address the group in every tenant; requires a key for all tenants")
			limit := flags.Int("limit", 50, "with list, the `number` of groups to show, up to 1,000")
			cursor := flags.String("cursor", "", "with list, continue at this `position`")
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)

			return func(s *session, ctx context.Context, args []string) error {
				if err := rejectEmpty(flags, "tenant"); err != nil {
					return err
				}

				switch {
				case *all && *tenant != "":
					return usageError("-all-tenants cannot be combined with -tenant")
				case len(args) > 0 && len(args) <= 2 && args[0] == "list":
					return s.listGroups(ctx, map[string]string{
						"tenant": *tenant,
						"prefix": strings.Join(args[1:], ""),
						"limit":  strconv.Itoa(*limit),
						"cursor": *cursor,
					})
				case len(args) != 2 || args[1] == "":
					return usageError("expected an action and a group name")
				}

				g := groupRef{tenant: *tenant, name: args[1], allTenants: *all}
				switch action := args[0]; action {
				case "show":
					return s.showGroup(ctx, g)
				case "pause", "resume":
					if err := s.needReason(ctx, reason); err != nil {
						return err
					}
					return s.changeGroup(ctx, g, action, *reason)
				case "cancel":
					if err := s.approve(ctx, "Cancel all unfinished jobs of "+g.name+g.place()+"?", reason, *yes); err != nil {
						return err
					}
					return s.changeGroup(ctx, g, action, *reason)
				default:
					return usageError("unknown action %s: expected list, show, pause, resume or cancel", action)
				}
			}
		},
	}
}

type groupRef struct {
	tenant     string
	name       string
	allTenants bool
}

func (g groupRef) path(suffix string) string {
	query := ownerQuery(g.tenant)
	if g.allTenants {
		query = "?allTenants=true"
	}
	return "/groups/" + url.PathEscape(g.name) + suffix + query
}

func (g groupRef) place() string {
	if g.allTenants {
		return " in all tenants"
	}
	return ""
}

func (s *session) listGroups(ctx context.Context, parameters map[string]string) error {
	query := url.Values{}
	for name, value := range parameters {
		if value != "" {
			query.Set(name, value)
		}
	}

	var page items[json.RawMessage]
	if _, err := s.get(ctx, "/groups?"+query.Encode(), &page); err != nil {
		return explainMissingRoute(err)
	}

	header := []column{{name: "GROUP"}, {name: "TENANT"}, {name: "LATEST JOB"}, {name: "PAUSED SINCE"}}
	err := printItems(s, page.Items, "No groups found.", header, func(g *api.GroupSummary) []string {
		row := []string{g.Name, string(g.Tenant), s.clock(g.LastJobAt.Time), ""}
		if !g.PausedAt.IsZero() {
			row[3] = s.clock(g.PausedAt.Time)
		}
		return row
	})
	if err != nil {
		return err
	}

	if page.NextCursor != "" {
		s.warn("More groups follow. To list them, repeat the command with -cursor=" + page.NextCursor)
	}
	return nil
}

func ownerQuery(tenant string) string {
	if tenant == "" {
		return ""
	}
	return "?tenant=" + url.QueryEscape(tenant)
}

func (s *session) showGroup(ctx context.Context, g groupRef) error {
	var p api.GroupProgress
	raw, err := s.get(ctx, g.path(""), &p)
	if err != nil {
		return err
	}
	if s.json {
		return s.printJSON(raw)
	}

	line := fmt.Sprintf("%s: %d of %s finished.", g.name, p.Total-p.Pending-p.Processing, count(p.Total, "job"))
	if p.Tenants > 0 {
		line = strings.TrimSuffix(line, ".") + " in " + count(p.Tenants, "tenant") + "."
	}

	switch {
	case p.PausedInAllTenants:
		line += " Paused in all tenants since " + s.clock(p.PausedAt.Time) + "."
	case !p.PausedAt.IsZero():
		line += " Paused since " + s.clock(p.PausedAt.Time) + "."
	case p.Cancelling:
		line += " Cancellation is in progress."
	case !p.EstimatedEnd.IsZero():
		line += " Estimated end: " + s.clock(p.EstimatedEnd.Time) + "."
	}

	if p.InboxItems > 0 {
		line += " It also has " + count(p.InboxItems, "scheduled inbox item") + "."
	}

	s.println(line)

	digested := ""
	if p.Digested > 0 {
		digested = strconv.Itoa(p.Digested)
	}

	s.facts(
		"Pending", strconv.Itoa(p.Pending),
		"Processing", strconv.Itoa(p.Processing),
		"Sent", strconv.Itoa(p.Sent),
		"Failed", strconv.Itoa(p.Failed),
		"Dead-lettered", strconv.Itoa(p.DeadLettered),
		"In digests", digested,
		"Cancelled", strconv.Itoa(p.Cancelled-p.Digested),
	)
	return nil
}

func (s *session) changeGroup(ctx context.Context, g groupRef, action, reason string) error {
	var done struct {
		api.GroupCancelled
		Paused bool
	}

	raw, err := s.post(ctx, g.path("/"+action), api.Reason{Reason: reason}, &done)
	if err != nil {
		return explainMissingRoute(err)
	}

	switch {
	case s.json:
		return s.printJSON(raw)
	case action == "resume" && done.Paused:
		s.println(g.name + " is still paused.")
	case action != "cancel":
		s.println(g.name + " is " + action + "d" + g.place() + ".")
	case done.More:
		s.println(g.name + " is cancelled" + g.place() + ". Workers are updating its jobs.")
	default:
		s.println(fmt.Sprintf("%s cancelled; %d in flight will get no further attempt.", count(done.Cancelled, "job"), done.InFlight))
	}

	if done.InboxItems > 0 {
		s.println(count(done.InboxItems, "scheduled inbox item") + " removed.")
	}
	if done.Tenants > 0 {
		s.println("It has jobs in " + count(done.Tenants, "tenant") + ".")
	}
	return nil
}
