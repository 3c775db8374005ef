package events

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/operate/redrives"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Endpoints implements notifyq.Client.Endpoints.
func Endpoints(ctx context.Context, c *action.Client) ([]notifyqtype.EndpointStatus, error) {
	if err := checkOutboxAccess(c); err != nil {
		return nil, err
	}

	rows, err := c.Store.ListEndpoints(ctx, c.Pool, action.MaxPageSize)
	if err != nil {
		return nil, action.DatabaseError("list", err)
	}

	list := make([]notifyqtype.EndpointStatus, len(rows))
	for i, r := range rows {
		list[i] = notifyqtype.EndpointStatus{
			Name:         r.Name,
			Failures:     r.Failures,
			FailingSince: r.FailingSince,
			DisabledAt:   r.DisabledAt,
			Reason:       r.Reason,
			SlowedDown:   r.SlowedDown,
		}
	}

	return list, nil
}

// EnableEndpoint implements notifyq.Client.EnableEndpoint.
func EnableEndpoint(ctx context.Context, c *action.Client, p notifyqtype.EnableParams) (int, error) {
	if err := cmp.Or(checkOutboxAccess(c), action.CheckName("Name", p.Name, MaxEndpointBytes)); err != nil {
		return 0, err
	}

	every, err := redrives.Interval(p.PerSecond)
	if err != nil {
		return 0, err
	}
	if p.Limit < 0 || p.Limit > maxEnable {
		return 0, action.Invalid("Limit", "must be between 0 and 1,000,000")
	}

	bulk := store.NewBulkAction(p.Operation, audittext.Details("").WithRate(p.PerSecond))
	since, err := action.Perform(ctx, c, action.OwnTx, action.Action[time.Time]{
		Name: "enable",
		Op:   p.Operation,
		Run: func(q store.Querier) (time.Time, error) {
			since, found, err := c.Store.EnableEndpoint(ctx, q, p.Name, bulk)
			if err != nil {
				return time.Time{}, err
			}
			if !found {
				return time.Time{}, notifyqtype.ErrNotFound
			}
			return since, nil
		},
		OnCommit: func(time.Time) { c.Log.Info("endpoint.enabled", "endpoint", p.Name, "actor", p.Operation.Actor) },
	})
	if err != nil {
		return 0, err
	}

	missed := store.ParkedFilter{Endpoint: p.Name, OrHeld: true, Reason: string(notifyqtype.ParkedDisabled)}
	if !since.IsZero() {
		// The first failures may have been recorded before the endpoint was marked as failing.
		missed.Reason = ""
		missed.Since = since.Add(-time.Minute)
	}

	limit := cmp.Or(p.Limit, math.MaxInt)
	total, err := redriveMissed(ctx, c, missed, limit, every, bulk)
	if err != nil {
		return total, err
	}
	if total == limit || since.IsZero() { // at the limit, the next call still needs since
		return total, nil
	}

	err = c.Store.ClearMissedSince(ctx, c.Pool, p.Name, since)
	return total, action.DatabaseError("enable", err)
}

// maxEnable bounds EnableParams.Limit.
const maxEnable = 1_000_000

// redriveMissed redrives up to limit matching events in batches.
func redriveMissed(
	ctx context.Context, c *action.Client, filter store.ParkedFilter, limit int, every time.Duration, bulk store.BulkAction,
) (int, error) {
	total := 0
	for total < limit {
		done, last, err := redriveEvents(ctx, c, filter, min(limit-total, redrives.MaxLimit), every, bulk)
		if err != nil {
			return total, err
		}
		if done.Retried == 0 {
			break
		}

		total += done.Retried
		filter.After = last
	}

	return total, nil
}
