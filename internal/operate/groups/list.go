package groups

import (
	"cmp"
	"context"
	"strings"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

var Cursor = action.CursorFormat[store.GroupKey]{
	Marshal: func(g store.GroupKey) []byte { return []byte(g.Name + "\n" + g.Tenant) },
	Unmarshal: func(b []byte) (g store.GroupKey, ok bool) {
		g.Name, g.Tenant, ok = strings.Cut(string(b), "\n")
		if !ok || g.Name == "" {
			return g, false
		}
		return g, action.CheckText("", g.Name, action.MaxGroupBytes) == nil && action.CheckText("", g.Tenant, notifyqtype.MaxTenantBytes) == nil
	},
}

// List implements notifyq.Client.ListGroups.
func List(ctx context.Context, c *action.Client, p notifyqtype.ListGroupsParams) (page []notifyqtype.GroupSummary, next string, err error) {
	if c.ScopeErr != nil {
		return nil, "", c.ScopeErr
	}

	tenant, err := c.TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}
	if err := action.CheckText("Prefix", p.Prefix, action.MaxGroupBytes); err != nil {
		return nil, "", err
	}

	after, err := Cursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return nil, "", err
	}

	var rows []store.ListedGroup
	err = c.Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		rows, err = c.Store.ListGroups(ctx, from.Pool, action.TenantOrAll(tenant), p.Prefix, after, p.Limit+1)
		return true, err
	})
	if err != nil {
		return nil, "", action.DatabaseError("list groups", err)
	}

	rows, next = action.CutPage(rows, p.Limit, Cursor, func(g *store.ListedGroup) store.GroupKey { return g.GroupKey })
	for _, g := range rows {
		page = append(page, notifyqtype.GroupSummary{
			Name:      g.Name,
			Tenant:    g.Tenant,
			LastJobAt: store.TimeOf(g.LastJob),
			PausedAt:  action.UTC(g.PausedAt),
		})
	}
	return page, next, nil
}
