package tenants

import (
	"context"
	"fmt"
	"slices"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/policy/sender"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// SetSenders implements notifyq.TenantSenders.Set.
func SetSenders(ctx context.Context, c *action.Client, tenant string, senders []string, op notifyqtype.Operation) ([]string, error) {
	if err := c.CheckCanManage(tenant); err != nil {
		return nil, err
	}

	list, field, rule := sender.Normalize(senders)
	if rule != "" {
		return nil, action.Invalid(field, rule)
	}

	var removed []string
	return action.Perform(ctx, c, action.OwnTx, action.Action[[]string]{
		Name: "set senders",
		Op:   op,
		Run: func(q store.Querier) ([]string, error) {
			if err := c.Store.CheckWritable(ctx, q, tenant); err != nil {
				return nil, err
			}

			old, err := c.Store.SendersOfTenants(ctx, q, []string{tenant})
			if err != nil {
				return nil, err
			}

			before, existed := old[tenant]
			removed = slices.DeleteFunc(slices.Clone(before), func(s string) bool { return slices.Contains(list, s) })
			if err := c.Store.SetSenders(ctx, q, tenant, list); err != nil {
				return nil, err
			}
			if existed && slices.Equal(before, list) {
				return list, nil
			}

			added := len(list) - len(before) + len(removed)
			return list, c.Store.Audit(ctx, q, store.AuditRecord{
				What:     "set_senders",
				By:       op,
				Tenant:   &tenant,
				Affected: len(list),
				Details:  audittext.Details("").WithCount("added", added).WithCount("removed", len(removed)),
			})
		},
		OnCommit: func([]string) {
			sendersChanged(c, tenant, op)
			c.Warn(ctx, "set senders", c.WarningTarget(tenant, ""))
			if len(removed) > 0 && warn.CollectorOf(ctx) == nil { // the log must have no address
				removed = []string{fmt.Sprintf("%d of its entries", len(removed))}
			}
			warn.Report(ctx, c.Log, "set senders", settingdiff.Warning("the whole list of senders", removed))
		},
	})
}

// GetSenders implements notifyq.TenantSenders.Get.
func GetSenders(ctx context.Context, c *action.Client, tenant string) ([]string, error) {
	if err := c.CheckCanManage(tenant); err != nil {
		return nil, err
	}

	lists, err := c.Store.SendersOfTenants(ctx, c.Pool, []string{tenant})
	if err != nil {
		return lists[tenant], action.DatabaseError("get senders", err)
	}
	if lists[tenant] == nil {
		return nil, notifyqtype.ErrNotFound
	}

	return lists[tenant], nil
}

// DeleteSenders implements notifyq.TenantSenders.Delete.
func DeleteSenders(ctx context.Context, c *action.Client, tenant string, op notifyqtype.Operation) error {
	_, err := action.Perform(ctx, c, action.OwnTx, action.Action[action.None]{
		Name:          "delete senders",
		Op:            op,
		Owner:         tenant,
		ValidationErr: c.CheckCanManage(tenant),
		Run: func(q store.Querier) (action.None, error) {
			found, err := c.Store.DeleteSenders(ctx, q, tenant, op)
			if err != nil {
				return action.None{}, err
			}
			if !found {
				return action.None{}, notifyqtype.ErrNotFound
			}
			return action.None{}, nil
		},
		OnCommit: func(action.None) { sendersChanged(c, tenant, op) },
	})

	return err
}

func sendersChanged(c *action.Client, tenant string, op notifyqtype.Operation) {
	c.SenderCache.Clear()
	c.Log.Info("tenant.senders_changed", "tenant", tenant, "actor", op.Actor)
}
