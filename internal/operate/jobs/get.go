// Package jobs reads, lists and cancels jobs, and pauses their channels.
package jobs

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Get implements notifyq.Client.Get.
func Get(ctx context.Context, c *action.Client, id uuid.UUID) (notifyqtype.Job, error) {
	if c.ScopeErr != nil {
		return notifyqtype.Job{}, c.ScopeErr
	}

	found, err := c.Reads.Do(ctx, id)
	if err != nil {
		return notifyqtype.Job{}, action.DatabaseError("read", err)
	}
	if c.Tenant != nil && found.Job.Tenant != *c.Tenant {
		return notifyqtype.Job{}, notifyqtype.ErrNotFound
	}

	action.RecordReadAge(ctx, found.Server)
	return Visible(c, found.Job), nil
}

type readCall = groupcommit.Call[uuid.UUID, action.FoundJob]

// NewReads returns the group that combines concurrent calls of Get into one statement.
func NewReads(c *action.Client) action.Reads {
	return &groupcommit.Group[uuid.UUID, action.FoundJob]{
		Run:      func(ctx context.Context, calls []*readCall) []*readCall { return readBatch(ctx, c, calls) },
		Name:     "Get",
		Logger:   c.Log,
		Unshared: c.HasPoolHook,
	}
}

// readBatch completes each call with its job or ErrNotFound. Jobs missing on the replica are read from the primary.
func readBatch(ctx context.Context, c *action.Client, calls []*readCall) (separate []*readCall) {
	found := make(map[uuid.UUID]action.FoundJob, len(calls))
	missing := make(map[uuid.UUID]bool, len(calls))
	for _, call := range calls {
		missing[call.Request] = true
	}

	err := c.Servers.Do(ctx, action.ReadTimeout+c.Margins.Timeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		// Rows are valid even if their read-only transaction then fails to end.
		ids := slices.Collect(maps.Keys(missing))
		rows, err := c.Store.Jobs(ctx, from.Pool, nil, ids...)
		c.Channels.AddWarnings(ctx, c.Store, from.Pool, rows)

		for i := range rows {
			found[rows[i].ID] = action.FoundJob{Job: &rows[i], Server: from}
			delete(missing, rows[i].ID)
		}

		return len(missing) == 0, err
	})

	for _, call := range calls {
		if result, ok := found[call.Request]; ok { // even if the primary then failed for other jobs
			call.Result = result
		} else {
			call.Err = cmp.Or(err, notifyqtype.ErrNotFound)
		}
	}

	return nil
}

func getJob(ctx context.Context, c *action.Client, q store.Querier, id uuid.UUID) (notifyqtype.Job, error) {
	rows, err := c.Store.Jobs(ctx, q, c.Tenant, id)
	return Single(c, rows, err)
}

// GetByKey implements notifyq.Client.GetByKey.
func GetByKey(ctx context.Context, c *action.Client, key string) (notifyqtype.Job, error) {
	if err := action.CheckName("IdempotencyKey", key, notifyqtype.MaxIdempotencyKeyBytes); err != nil {
		return notifyqtype.Job{}, err
	}

	rows, err := readJobs(ctx, c, func(ctx context.Context, pool *pgxpool.Pool) ([]store.Job, error) {
		return c.Store.JobByKey(ctx, pool, c.TenantName(), key)
	})
	return Single(c, rows, err)
}

// ListByKey implements notifyq.Client.ListByKey.
func ListByKey(ctx context.Context, c *action.Client, key string) ([]notifyqtype.Job, error) {
	if err := action.CheckName("IdempotencyKey", key, notifyqtype.MaxIdempotencyKeyBytes); err != nil {
		return nil, err
	}

	rows, err := readJobs(ctx, c, func(ctx context.Context, pool *pgxpool.Pool) ([]store.Job, error) {
		return findByKey(ctx, c, pool, c.Tenant, key)
	})
	return allVisible(c, rows), action.DatabaseError("read", err)
}

// ListByKeyPrefix implements notifyq.Client.ListByKeyPrefix.
func ListByKeyPrefix(ctx context.Context, c *action.Client, prefix string) ([]notifyqtype.Job, error) {
	if err := action.CheckName("IdempotencyKey", prefix, notifyqtype.MaxIdempotencyKeyBytes); err != nil {
		return nil, err
	}

	rows, err := readJobs(ctx, c, func(ctx context.Context, pool *pgxpool.Pool) ([]store.Job, error) {
		return findByKeyPrefix(ctx, c, pool, c.Tenant, prefix)
	})
	return allVisible(c, rows), action.DatabaseError("read", err)
}

// readJobs runs find on the replica, and on the primary if the replica has no such job. Rows that were read before an error
// are returned with it.
func readJobs(ctx context.Context, c *action.Client, find func(context.Context, *pgxpool.Pool) ([]store.Job, error)) ([]store.Job, error) {
	var rows []store.Job
	err := c.Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (found bool, err error) {
		rows, err = find(ctx, from.Pool)
		c.Channels.AddWarnings(ctx, c.Store, from.Pool, rows)
		return len(rows) > 0, err
	})
	return rows, err
}

func allVisible(c *action.Client, rows []store.Job) []notifyqtype.Job {
	return action.FromRows(rows, func(row *store.Job) notifyqtype.Job { return Visible(c, row) })
}

// Single returns the job that a query for one job has found, as this client sees it, or ErrNotFound.
func Single(c *action.Client, rows []store.Job, err error) (notifyqtype.Job, error) {
	if err != nil {
		return notifyqtype.Job{}, action.DatabaseError("read", err)
	}
	if len(rows) == 0 {
		return notifyqtype.Job{}, notifyqtype.ErrNotFound
	}
	return Visible(c, &rows[0]), nil
}

// Attempts implements notifyq.Client.Attempts.
func Attempts(ctx context.Context, c *action.Client, id uuid.UUID) ([]notifyqtype.Attempt, error) {
	var jobs []store.Job
	var rows []notifyqtype.Attempt
	err := c.Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (found bool, err error) {
		jobs, err = c.Store.Jobs(ctx, from.Pool, c.Tenant, id)
		if err != nil {
			return false, err
		}
		if len(jobs) == 0 {
			return false, nil
		}

		rows, err = c.Store.Attempts(ctx, from.Pool, id)
		return true, err
	})
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if len(jobs) == 0 {
		return nil, notifyqtype.ErrNotFound
	}

	return visibleAttempts(c, rows), nil
}
