package action

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A Tx runs do in a transaction that the caller has opened and will end.
type Tx func(ctx context.Context, do func(q store.Querier) error) error

// OwnTx makes [Perform] open and commit a transaction.
var OwnTx Tx

// PgxTx makes Perform use the caller's transaction.
func PgxTx(tx pgx.Tx) Tx {
	return func(_ context.Context, do func(q store.Querier) error) error {
		if isNil(reflect.ValueOf(tx)) {
			return Invalid("tx", "must not be nil")
		}
		return do(tx)
	}
}

// SQLTx is like PgxTx for database/sql.
func SQLTx(tx store.SQLTx) Tx {
	return func(ctx context.Context, do func(q store.Querier) error) error {
		if isNil(reflect.ValueOf(tx)) {
			return Invalid("tx", "must not be nil")
		}

		err := store.InSQLTx(ctx, tx, do)
		if rule, ok := errors.AsType[store.SQLTxError](err); ok {
			return Invalid("tx", string(rule))
		}
		return err
	}
}

func isNil(v reflect.Value) bool { return !v.IsValid() || (v.Kind() == reflect.Pointer && v.IsNil()) }

// An Action is a change that takes one transaction and has a result of type T.
type Action[T any] struct {
	Name          string // prefixes database errors
	Op            notifyqtype.Operation
	ValidationErr error // the result of validating the other arguments

	// Owner is the tenant in which the action looks for its subject, if any. If it has moved, ErrNotFound becomes ErrTenantMoved.
	Owner string

	// Run makes the change. It is repeated after a conflict.
	Run func(q store.Querier) (T, error)

	// The remaining fields are optional. They are ignored in a caller's transaction, which may still roll back.
	OnCommit  func(T) // logs the committed change
	OnRefusal func(T) // logs that the subject's state did not allow the change
	Wakes     *Wakers
}

// None is the result of an action that has none.
type None struct{}

// Perform validates an action, runs it in tx and maps its error. After an error, the result is zero unless the error is a
// refusal, which returns the subject's current state.
func Perform[T any](ctx context.Context, c *Client, tx Tx, a Action[T]) (T, error) {
	var result, zero T
	if err := cmp.Or(c.ScopeErr, a.ValidationErr, CheckOperation(a.Op)); err != nil {
		return zero, err
	}

	ownsTx := tx == nil
	if ownsTx {
		tx = c.InTx
	}

	err := tx(ctx, func(q store.Querier) (err error) {
		result, err = a.Run(q)
		if errors.Is(err, notifyqtype.ErrNotFound) {
			return cmp.Or(c.Store.CheckNotMovedIfReadable(ctx, q, a.Owner), err)
		}
		return err
	})
	if err != nil {
		err = DatabaseError(a.Name, err)
		if !isRefusal(err) {
			return zero, err
		}

		if ownsTx && a.OnRefusal != nil {
			a.OnRefusal(result)
		}
		return result, err
	}

	if ownsTx && a.OnCommit != nil {
		a.OnCommit(result)
	}
	if ownsTx && a.Wakes != nil {
		a.Wakes.Wake(ctx)
	}
	return result, nil
}

func isRefusal(err error) bool {
	return errors.Is(err, notifyqtype.ErrNotCancellable) ||
		errors.Is(err, notifyqtype.ErrNotRedrivable) ||
		errors.Is(err, notifyqtype.ErrNotPending) ||
		errors.Is(err, notifyqtype.ErrRedriveOver)
}

// InTx runs do in a READ COMMITTED transaction and retries on conflicts. Use it directly only for a change that takes
// several transactions; the others go through [Perform].
func (c *Client) InTx(ctx context.Context, do func(q store.Querier) error) error {
	if c.ScopeErr != nil {
		return c.ScopeErr
	}
	return dbpool.InTx(ctx, c.Pool, c.Store, do)
}

// InUnit is like InTx, but begins and commits in fewer round trips.
func (c *Client) InUnit(ctx context.Context, do func(unit *store.Unit) error) error {
	if c.ScopeErr != nil {
		return c.ScopeErr
	}
	if err := c.Store.Detect(ctx, c.Pool); err != nil {
		return err
	}
	return dbpool.RetryConflicts(ctx, func() error { return store.Atomically(ctx, c.Pool, nil, do) })
}

// InPieces is like InTx but retries with a smaller limit after a statement timeout.
func (c *Client) InPieces(ctx context.Context, limit int, do func(q store.Querier, limit int) error) error {
	const shrinkFactor = 4

	for {
		err := c.InTx(ctx, func(q store.Querier) error { return do(q, limit) })
		if !store.TookTooLong(err) || limit == 1 || ctx.Err() != nil {
			return err
		}
		limit = max(1, limit/shrinkFactor)
	}
}

// MaxScanTime limits a count or a bulk cancellation, which blocks the caller.
const MaxScanTime = 2 * time.Second

// ListScanTime is how long one page scans when no index covers the filter.
const ListScanTime = 100 * time.Millisecond
