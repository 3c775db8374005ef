package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"time"
)

// suppressionRequest is the body of a search, an addition or a removal. The API rejects members that do not apply.
type suppressionRequest struct {
	Address    string `json:"address,omitempty"`
	Channel    string `json:"channel,omitempty"`
	Tenant     string `json:"tenant,omitempty"`
	AllTenants bool   `json:"allTenants,omitempty"`
	Category   string `json:"category,omitempty"`
	Type       string `json:"type,omitempty"`
	Since      string `json:"since,omitempty"`
	Until      string `json:"until,omitempty"`
	ExpiresAt  string `json:"expiresAt,omitempty"`
	Limit      int    `json:"limit,omitempty"`
	Reason     string `json:"reason,omitempty"`
	Country    string `json:"country,omitempty"`
	DryRun     bool   `json:"dryRun,omitempty"`
}

func (r *suppressionRequest) bind(flags *flag.FlagSet) {
	flags.StringVar(&r.Channel, "channel", "", "the `channel`; required by add")
	flags.StringVar(&r.Tenant, "tenant", "", "only this `tenant`")
	flags.BoolVar(&r.AllTenants, "all-tenants", false, "add the entry for every tenant")
	flags.StringVar(&r.Category, "category", "", "only this `category`")
	flags.StringVar(&r.Type, "type", "", "the `type`: bounce, invalid, complaint, unsubscribe, stop or manual")
	flags.StringVar(&r.Since, "since", "", "only entries created since this `time`: 2h, or 2026-01-02T03:00:00Z")
	flags.StringVar(&r.Until, "until", "", "only entries created before this `time`")
	flags.StringVar(&r.ExpiresAt, "expires", "", "the `time` at which a new entry expires, such as 2027-01-02T03:00:00Z")
	flags.StringVar(&r.Country, "country", "", "the `country` of imported phone numbers without a country code, such as GB")
	flags.BoolVar(&r.DryRun, "dry-run", false, "check a file without importing it")
	flags.IntVar(&r.Limit, "limit", 0, "the `number` of entries to list, up to 1000 (default 50)")
}

func suppressionsCommand() command {
	return command{
		name: "suppressions", args: "[list|add|remove|import|export] [ADDRESS|FILE]", summary: "list or change the addresses that get no notifications",
		more: "remove needs an address, or -since and -type to undo a wave of false bounces.\n" +
			"import reads CSV from a file or -, and the flags supply missing values. export writes CSV to a file or standard output.",
		example: "notifyq suppressions list ann@example.com",
		prepare: func(flags *flag.FlagSet) run {
			var r suppressionRequest
			r.bind(flags)
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) (err error) {
				action := "list"
				if len(args) > 0 {
					action, args = args[0], args[1:]
				}
				if err := cmp.Or(rejectEmpty(flags, "channel", "tenant", "category", "type", "since", "until", "expires"), r.parse(s, args)); err != nil {
					return err
				}
				switch action {
				case "list":
					return s.listSuppressions(ctx, &r)
				case "add":
					return s.addSuppression(ctx, &r, reason)
				case "import", "export":
					return s.transferSuppressions(ctx, action, &r, reason)
				case "remove":
					return s.removeSuppressions(ctx, &r, reason, *yes)
				}
				return usageError("unknown action %s: expected list, add, remove, import or export", action)
			}
		},
	}
}

func (r *suppressionRequest) parse(s *session, args []string) (err error) {
	if len(args) > 0 {
		if r.Address = args[0]; len(args) > 1 || r.Address == "" {
			return usageError("expected one address; quote it if it contains spaces")
		}
	}
	if r.Since, err = s.moment("-since", r.Since); err == nil {
		r.Until, err = s.moment("-until", r.Until)
	}
	return err
}

type suppression struct {
	Address, Channel, Tenant, Category, Type string
	AllTenants                               bool
	CreatedAt, ExpiresAt                     time.Time
}

func (s *session) printSuppressions(items ...json.RawMessage) error {
	header := []column{{name: "ADDRESS"}, {name: "CHANNEL"}, {name: "TENANT"}, {name: "CATEGORY"}, {name: "TYPE"}, {name: "ADDED"}, {name: "EXPIRES"}}
	return printItems(s, items, "No suppressions match.", header, func(e *suppression) []string {
		if e.AllTenants {
			e.Tenant = "(all)"
		}
		return []string{
			cmp.Or(e.Address, "(hashed)"), e.Channel, cmp.Or(e.Tenant, "(none)"), cmp.Or(e.Category, "(all)"), e.Type,
			s.ago(e.CreatedAt), cmp.Or(s.ago(e.ExpiresAt), "never"),
		}
	})
}

func (s *session) listSuppressions(ctx context.Context, r *suppressionRequest) error {
	var page struct {
		Items      []json.RawMessage
		NextCursor string
	}
	if _, err := s.post(ctx, "/suppressions/search", r, &page); err != nil {
		return explainMissingRoute(err)
	}
	if page.NextCursor != "" {
		defer s.warn("More entries match. Add a filter or raise -limit.")
	}
	return s.printSuppressions(page.Items...)
}

func (s *session) addSuppression(ctx context.Context, r *suppressionRequest, reason *string) error {
	if r.Address == "" || r.Channel == "" {
		return usageError("add needs an address and -channel")
	}
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	r.Reason = *reason
	raw, err := s.post(ctx, "/suppressions", r, new(suppression))
	if err != nil {
		return explainMissingRoute(err)
	}
	return s.printSuppressions(raw)
}

func (s *session) removeSuppressions(ctx context.Context, r *suppressionRequest, reason *string, yes bool) error {
	if r.Address == "" && (r.Since == "" || r.Type == "") {
		return usageError("remove needs an address, or -since and -type")
	}
	if err := s.approve(ctx, "Remove every matching "+r.Type+" entry since "+r.Since+"?", reason, yes || r.Address != ""); err != nil {
		return err
	}
	r.Reason = *reason
	var result struct{ Removed int }
	raw, err := s.post(ctx, "/suppressions/remove", r, &result)
	switch {
	case err != nil:
		return explainMissingRoute(err)
	case result.Removed == 0:
		return &failure{exitNotFound, "no suppressions match"}
	case s.json:
		return s.object(raw)
	}
	s.println(count(result.Removed, "suppression") + " removed.")
	return nil
}
