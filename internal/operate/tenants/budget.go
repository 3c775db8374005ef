package tenants

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// SetBudget implements notifyq.Client.SetBudget.
func SetBudget(ctx context.Context, c *action.Client, channel notifyqtype.Channel, b notifyqtype.Budget, op notifyqtype.Operation) error {
	return changeBudget(ctx, c, channel, &b, op)
}

// DeleteBudget implements notifyq.Client.DeleteBudget.
func DeleteBudget(ctx context.Context, c *action.Client, channel notifyqtype.Channel, op notifyqtype.Operation) error {
	return changeBudget(ctx, c, channel, nil, op)
}

func checkBudget(b notifyqtype.Budget) error {
	if b.Daily < 1 || b.Daily > maxDailyBudget {
		return action.Invalid("Daily", "must be between 1 and 1000000000")
	}
	if b.Reserve < 0 || b.Reserve >= b.Daily {
		return action.Invalid("Reserve", "must be less than the daily budget, or 0 for no reserve")
	}
	return nil
}

// changeBudget sets a channel's budget, or deletes it if next is nil.
func changeBudget(
	ctx context.Context, c *action.Client, channel notifyqtype.Channel, next *notifyqtype.Budget, op notifyqtype.Operation,
) error {
	invalid := cmp.Or(c.CheckUnscoped("a budget covers all tenants"), action.CheckChannel("Channel", channel))

	var b notifyqtype.Budget
	if next != nil {
		b = *next
		invalid = cmp.Or(invalid, checkBudget(b))
	}

	name := string(channel)
	target := diagnose.Target{Channels: []string{name}, Covering: true, Budget: name}
	var removed []string
	_, err := action.Perform(ctx, c, action.OwnTx, action.Action[action.None]{
		Name:          "change budget",
		Op:            op,
		Wakes:         c.JobWakers,
		ValidationErr: invalid,
		Run: func(q store.Querier) (action.None, error) {
			old, err := c.Store.LockTenantLimits(ctx, q, store.AllTenants)
			if err != nil {
				return action.None{}, err
			}
			if _, exists := old.Quotas[name]; !exists && b.Daily == 0 {
				return action.None{}, notifyqtype.ErrNotFound
			}

			budgets := map[string]store.Quota{}
			maps.Copy(budgets, old.Quotas)
			delete(budgets, name)
			if len(budgets) >= maxBudgetChannels {
				return action.None{}, action.Invalid("Channel", "at most 100 channels can have a budget")
			}

			if b.Daily > 0 {
				budgets[name] = store.Quota{Daily: b.Daily, Reserve: b.Reserve}
				removed = settingdiff.Of(old.Quotas[name], budgets[name], settingdiff.Removed)
			}

			target.Budgets = slices.Collect(maps.Keys(budgets))
			if err := c.Store.SetBudgets(ctx, q, budgets); err != nil {
				return action.None{}, err
			}
			return action.None{}, auditBudget(ctx, c, q, name, old.Quotas[name], budgets[name], op)
		},
		OnCommit: func(action.None) {
			c.Log.Info("channel.budget_changed", "channel", channel, "daily", b.Daily, "reserve", b.Reserve, "actor", op.Actor)
			if b.Daily > 0 {
				c.Warn(ctx, "set budget", target)
				warn.Report(ctx, c.Log, "set budget", settingdiff.Warning("the whole budget", removed))
			}
		},
	})

	return err
}

func auditBudget(
	ctx context.Context, c *action.Client, q store.Querier, channel string, old, next store.Quota, op notifyqtype.Operation,
) error {
	if old == next {
		return nil
	}

	what := "set_budget"
	if next.Daily == 0 {
		what = "delete_budget"
	}

	return c.Store.Audit(ctx, q, store.AuditRecord{
		What:     what,
		By:       op,
		Channel:  channel,
		Affected: int(next.Daily),
		Details:  audittext.Details(settingdiff.Changes(old, next)),
	})
}
