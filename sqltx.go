package notifyq

import (
	"context"
	"database/sql"
	"errors"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// SQLTx is a database/sql transaction that uses the pgx or lib/pq driver. It is implemented by *sql.Tx, *sqlx.Tx,
// bun.Tx, GORM's Statement.ConnPool, an ent.Tx generated with --feature sql/execquery, and a *sql.Conn after BEGIN. A
// value without an open transaction, such as a *sql.DB, is rejected with [ErrInvalid].
type SQLTx interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// ScheduleSQLTx is like [Client.ScheduleTx] but takes a database/sql transaction. The job exists if and only if tx
// commits.
func (c *Client) ScheduleSQLTx(ctx context.Context, tx SQLTx, n Notification) (Scheduled, error) {
	many, err := c.ScheduleManySQLTx(ctx, tx, []Notification{n})
	if err != nil {
		return Scheduled{}, err
	}
	return many[0], many[0].Err
}

// ScheduleManySQLTx is like [Client.ScheduleManyTx] but takes a database/sql transaction.
func (c *Client) ScheduleManySQLTx(ctx context.Context, tx SQLTx, ns []Notification) (results []Scheduled, err error) {
	err = inSQLTx(ctx, tx, "schedule", func(q store.Querier) error {
		results, err = c.scheduleIn(ctx, q, ns)
		return err
	})
	return results, err
}

// CancelSQLTx is like [Client.CancelTx] but takes a database/sql transaction.
func (c *Client) CancelSQLTx(ctx context.Context, tx SQLTx, id uuid.UUID, op Operation) (job Job, err error) {
	err = inSQLTx(ctx, tx, "cancel", func(q store.Querier) error {
		if c.broken != nil {
			return c.broken
		}
		job, err = c.cancel(ctx, q, id, op)
		return err
	})
	return job, err
}

// PublishSQLTx is like [Client.PublishTx] but takes a database/sql transaction.
func (c *Client) PublishSQLTx(ctx context.Context, tx SQLTx, e Event) (id uuid.UUID, err error) {
	err = inSQLTx(ctx, tx, "publish", func(q store.Querier) error {
		id, err = c.publishIn(ctx, q, e)
		return err
	})
	return id, err
}

// WakeSQLTx is like [Client.WakeTx] but takes a database/sql transaction. Alternatively, call [Client.Wake] after the
// commit.
func (c *Client) WakeSQLTx(ctx context.Context, tx SQLTx) error {
	return inSQLTx(ctx, tx, "wake", func(q store.Querier) error { return c.wakeIn(ctx, q) })
}

func inSQLTx(ctx context.Context, tx SQLTx, what string, do func(q store.Querier) error) error {
	if tx == nil || tx == SQLTx((*sql.Tx)(nil)) {
		return invalid("tx", "must not be nil")
	}
	err := store.InSQLTx(ctx, tx, do)
	if errors.Is(err, store.ErrNoTransaction) {
		return invalid("tx", "must be an open transaction")
	}
	return databaseError(what, err)
}
