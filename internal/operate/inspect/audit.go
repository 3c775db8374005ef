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

	rows, ok, err := c.Store.Operations(ctx, c.Pool, id, c.Tenant)
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if !ok {
		return nil, notifyqtype.ErrNotFound
	}

	operations := make([]notifyqtype.JobOperation, len(rows))
	for i, r := range rows {
		operations[i] = notifyqtype.JobOperation{At: action.UTC(r.At), What: r.What}
		if c.Tenant == nil { // the actor may not belong to the job's tenant
			operations[i].Operation = notifyqtype.Operation{Actor: r.By.Actor, Reason: r.By.Reason}
		}
	}
	return operations, nil
}

var auditAction = regexp.MustCompile(`^[a-z_]{0,40}$`)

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
func AuditLog(ctx context.Context, c *action.Client, p notifyqtype.AuditParams) (page []notifyqtype.AuditEntry, next string, err error) {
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
	rows, last, err := c.Store.AuditLog(ctx, c.Pool, filter, before, p.Limit)
	if err != nil {
		return nil, "", action.DatabaseError("read the audit log", err)
	}

	for i := range rows {
		page = append(page, auditEntry(c, &rows[i]))
	}

	if last != nil {
		next = AuditCursor.Encode(*last)
	}
	return page, next, nil
}

func auditEntry(c *action.Client, row *store.AuditEntry) notifyqtype.AuditEntry {
	e := notifyqtype.AuditEntry{
		At:         action.UTC(row.At),
		Action:     row.What,
		AllTenants: row.Tenant == nil,
		Affected:   row.Affected,
		Details:    string(row.Details.WithFollowing(row.What, row.Others)),
		JobID:      row.JobID,
		EventID:    row.EventID,
		RedriveID:  row.Redrive,
		Channel:    notifyqtype.Channel(row.Channel),
		Group:      row.Group,
		Category:   row.Category,
		Endpoint:   row.Endpoint,
		Topic:      row.Topic,
		KeyName:    row.KeyName,
		User:       row.User,
	}

	if row.Tenant != nil {
		e.Tenant = *row.Tenant
	}
	if c.Tenant == nil { // the actor may not belong to the entry's tenant
		e.Operation = row.By
	}
	return e
}
