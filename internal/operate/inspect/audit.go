package inspect

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"regexp"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Operations implements notifyq.Client.Operations.
func Operations(ctx context.Context, c *action.Client, id uuid.UUID) ([]notifyqtype.JobOperation, error) {
	if c.ScopeErr != nil {
		return nil, c.ScopeErr
	}

	operations, ok, err := c.Store.Operations(ctx, c.Pool, id, c.Tenant)
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if !ok {
		return nil, notifyqtype.ErrNotFound
	}
	if operations == nil {
		return []notifyqtype.JobOperation{}, nil
	}

	for i := range operations {
		operations[i].At = operations[i].At.UTC()
		if c.Tenant != nil { // the actor may not belong to the job's tenant
			operations[i].Operation = notifyqtype.Operation{}
		}
	}
	return operations, nil
}

var auditAction = regexp.MustCompile(`^[a-z_]{0,40}$`)

// AuditCursor is the format of the cursors of [AuditLog].
var AuditCursor = action.CursorFormat[int64]{
	First:   math.MaxInt64,
	Marshal: func(id int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(id)) },
	Unmarshal: func(b []byte) (int64, bool) {
		if len(b) != 8 {
			return 0, false
		}
		return int64(binary.BigEndian.Uint64(b)), true
	},
}

// AuditLog implements notifyq.Client.AuditLog.
func AuditLog(
	ctx context.Context, c *action.Client, p notifyqtype.AuditParams,
) (page []notifyqtype.AuditEntry, next string, err error) {
	if c.ScopeErr != nil {
		return nil, "", c.ScopeErr
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return nil, "", err
	}
	if !auditAction.MatchString(p.Action) {
		return nil, "", action.Invalid("Action", "must be at most 40 lowercase letters and underscores, such as set_limits")
	}
	if p.Actor != "" && c.Tenant != nil { // the results would confirm a guessed name
		return nil, "", action.Invalid("Actor", "can be used only with access to all tenants")
	}

	tenant, err := c.TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}

	before, err := AuditCursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	if err := action.CheckText("Actor", p.Actor, action.MaxTextBytes); err != nil {
		return nil, "", err
	}

	filter := store.AuditFilter{Tenant: tenant, What: p.Action, Actor: p.Actor}
	page, last, err := c.Store.AuditLog(ctx, c.Pool, filter, before, p.Limit)
	if err != nil {
		return nil, "", action.DatabaseError("read the audit log", err)
	}

	if c.Tenant != nil { // the actor may not belong to the entry's tenant
		for i := range page {
			page[i].Operation = notifyqtype.Operation{}
		}
	}

	if last != nil {
		next = AuditCursor.Encode(*last)
	}
	return page, next, nil
}
