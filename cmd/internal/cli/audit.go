package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"net/url"
	"strconv"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func auditCommand() command {
	return command{
		name:    "audit",
		summary: "list the audit log, newest first",
		details: "Entries must match every filter. A tenant's key sees only its own entries, without actors and reasons.",
		example: "notifyq audit -tenant acme -action reveal",
		access:  "the scope read",
		prepare: func(flags *flag.FlagSet) runFunc {
			query := url.Values{}
			bindQuery(flags, query, "tenant", "filter by `tenant`")
			bindQuery(flags, query, "action", "filter by `action`")
			bindQuery(flags, query, "actor", "filter by `actor`")
			limit := flags.Int("limit", 50, "maximum `number` of entries to list")

			return func(s *session, ctx context.Context, args []string) error {
				switch {
				case len(args) > 0:
					return usageError("unexpected argument; did you mean -tenant %s?", args[0])
				case *limit < 1:
					return usageError("-limit must be at least 1")
				}
				return explainMissingRoute(s.listAudit(ctx, query, *limit))
			}
		},
	}
}

var auditColumns = []column{
	{name: "TIME"},
	{name: "ACTION"},
	{name: "TENANT", minWidth: 12},
	{name: "SUBJECT"},
	{name: "ACTOR", minWidth: 12},
	{name: "REASON", minWidth: 16},
}

func (s *session) listAudit(ctx context.Context, query url.Values, limit int) error {
	// Read one entry beyond the limit, which shows whether the list is complete.
	var entries []json.RawMessage
	for len(entries) <= limit {
		pageSize := min(limit-len(entries), maxPage-1) + 1
		query.Set("limit", strconv.Itoa(pageSize))

		var page items[json.RawMessage]
		if _, err := s.get(ctx, "/audit-log?"+query.Encode(), &page); err != nil {
			return err
		}

		entries = append(entries, page.Items...)
		if page.NextCursor == "" {
			break
		}
		query.Set("cursor", page.NextCursor)
	}

	if len(entries) > limit {
		entries = entries[:limit]
		defer s.warn("More entries match. Use a higher -limit to list them.")
	}

	return printItems(s, entries, "No entries found. Filters are case-sensitive.", auditColumns, s.auditRow)
}

func (s *session) auditRow(e *api.AuditEntry) []string {
	tenant := string(e.Tenant)
	subject := string(cmp.Or(e.JobID, e.EventID, e.Channel, e.Group, e.Category, e.Endpoint, e.Topic, e.KeyName, e.User))

	if e.AllTenants {
		tenant = "(all)"
	}
	if subject == "" && e.Affected != 1 {
		subject = formatNumber(e.Affected) + " affected"
	}
	if e.Topic != "" {
		subject += " (" + formatNumber(e.Affected) + " affected)"
	}

	return []string{s.formatTime(e.At.Time), e.Action, tenant, subject, string(e.Actor), string(e.Reason)}
}
