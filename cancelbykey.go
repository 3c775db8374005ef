package notifyq

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store"
)

// CancelByKey is like [Client.Cancel] for the job that [Client.GetByKey] would return, but it also accepts a job in
// flight. That job is returned with StatusProcessing. Its current attempt may still send it; otherwise it is cancelled
// with [ReasonCancelRequested] and gets no further attempt.
func (c *Client) CancelByKey(ctx context.Context, key string, op Operation) (job Job, err error) {
	err = c.inTx(ctx, func(q store.Querier) error {
		job, err = c.cancelByKey(ctx, q, key, op)
		return err
	})
	err = databaseError("cancel", err)
	c.logOperation(err, "job.cancelled", job, op)
	return job, err
}

// CancelByKeyTx is like [Client.CancelByKey] but runs in tx. The job's row stays locked until tx ends.
func (c *Client) CancelByKeyTx(ctx context.Context, tx pgx.Tx, key string, op Operation) (Job, error) {
	if tx == nil {
		return Job{}, invalid("tx", "must not be nil")
	}
	return c.cancelByKey(ctx, tx, key, op)
}

// CancelByKeySQLTx is like [Client.CancelByKeyTx] but takes a database/sql transaction.
func (c *Client) CancelByKeySQLTx(ctx context.Context, tx SQLTx, key string, op Operation) (job Job, err error) {
	err = inSQLTx(ctx, tx, "cancel", func(q store.Querier) error {
		job, err = c.cancelByKey(ctx, q, key, op)
		return err
	})
	return job, err
}

func (c *Client) cancelByKey(ctx context.Context, q store.Querier, key string, op Operation) (Job, error) {
	if err := cmp.Or(c.broken, checkName("IdempotencyKey", key, MaxIdempotencyKeyBytes), checkOperation(op)); err != nil {
		return Job{}, err
	}
	job, err := c.only(c.store.JobByKey(ctx, q, c.tenantName(), key))
	if err != nil {
		return Job{}, err
	}
	if err := c.store.RequestCancel(ctx, q, job.ID, store.By(op)); err != nil {
		return Job{}, databaseError("cancel", err)
	}
	if job, err = c.cancel(ctx, q, job.ID, op); errors.Is(err, ErrNotCancellable) && job.Status == StatusProcessing {
		return job, nil
	}
	return job, err
}
