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

// Cursor is the format of the cursors of [List].
var Cursor = action.CursorFormat[store.GroupKey]{
	Marshal: func(g store.GroupKey) []byte { return []byte(g.Name + "\n" + g.Tenant) },
	Unmarshal: func(b []byte) (g store.GroupKey, ok bool) {
		g.Name, g.Tenant, ok = strings.Cut(string(b), "\n")
		if !ok || g.Name == "" {
			return g, false
		}
		err := cmp.Or(action.CheckText("", g.Name, action.MaxGroupBytes), action.CheckText("", g.Tenant, notifyqtype.MaxTenantBytes))
		return g, err == nil
	},
}

// List implements notifyq.Client.ListGroups.
func List(
	ctx context.Context, c *action.Client, p notifyqtype.ListGroupsParams,
) (page []notifyqtype.GroupSummary, next string, err error) {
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

	err = c.Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		page, err = c.Store.ListGroups(ctx, from.Pool, action.TenantOrAll(tenant), p.Prefix, after, p.Limit+1)
		return true, err
	})
	if err != nil {
		return nil, "", action.DatabaseError("list groups", err)
	}
	if len(page) == 0 {
		return nil, "", nil
	}

	page, next = action.CutPage(page, p.Limit, Cursor, func(g *notifyqtype.GroupSummary) store.GroupKey {
		return store.GroupKey{Tenant: g.Tenant, Name: g.Name}
	})
	return page, next, nil
}
