package jobs

import (
	"cmp"
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// SetChannelPaused implements notifyq.Client.PauseChannel and ResumeChannel.
func SetChannelPaused(ctx context.Context, c *action.Client, channel notifyqtype.Channel, paused bool, op notifyqtype.Operation) error {
	a := action.Action[action.None]{
		Name:          "pause",
		Op:            op,
		ValidationErr: cmp.Or(c.CheckUnscoped("pausing a channel affects all tenants"), action.CheckChannel("Channel", channel)),
		Run: func(q store.Querier) (action.None, error) {
			if err := c.Store.LockChannelPause(ctx, q, string(channel), paused, c.Options.AsOf); err != nil {
				return action.None{}, err
			}
			return action.None{}, c.Store.SetPaused(ctx, q, string(channel), paused, op)
		},
	}

	event := "channel.paused"
	target := c.WarningTarget("", channel)
	target.Covering = true
	if !paused {
		event = "channel.resumed"
		a.Wakes = c.JobWakers
		target.Resumed = string(channel)
		if cmp.Or(a.ValidationErr, action.CheckOperation(op)) == nil { // an invalid call must change nothing
			restagger(ctx, c, channel)
		}
	}

	a.OnCommit = func(action.None) {
		c.Log.Info(event, "channel", channel, "actor", op.Actor)
		c.Warn(ctx, "pause or resume", target)
	}

	_, err := action.Perform(ctx, c, action.OwnTx, a)
	return err
}

// restagger is best effort, because a huge backlog must not prevent an operator from resuming the channel.
func restagger(ctx context.Context, c *action.Client, channel notifyqtype.Channel) {
	const timeout = 3 * time.Second

	ctx, cancel := context.WithTimeout(ctx, timeout+c.Margins.Timeout)
	defer cancel()
	if err := c.Store.Restagger(ctx, c.Pool, string(channel)); err != nil {
		c.Log.Warn("redrive.restagger_failed", "channel", channel, "error", store.Describe(err))
	}
}
