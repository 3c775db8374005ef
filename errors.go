package notifyq

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// dbError wraps a database error in a message that is safe to log. The original, which may quote values, is available
// through errors.As.
type dbError struct {
	what string
	err  error
}

func (e *dbError) Error() string {
	switch {
	case !errors.Is(e.err, ErrSchema):
	case store.Code(e.err) == "42501":
		return "notifyq: " + e.what + ": the database role lacks a privilege on the schema (" + store.Describe(e.err) + ")"
	case store.Code(e.err) != "":
		return "notifyq: " + e.what + ": the schema does not exist or is too old; run the migrations (" + store.Describe(e.err) + ")"
	}
	return "notifyq: " + e.what + ": " + store.Describe(e.err)
}

func (e *dbError) Unwrap() error { return e.err }

// databaseError maps a database error to this package's errors. Errors that are already mapped pass through.
func databaseError(what string, err error) error {
	for _, known := range []error{ErrInvalid, ErrKeyReused, ErrNotFound, ErrNotParked, ErrNotCancellable, ErrNotPending, ErrNotRedrivable, ErrRedriveOver, ErrEndpointExists, pgx.ErrTxClosed, sql.ErrTxDone} {
		if errors.Is(err, known) {
			return err
		}
	}
	var mapped *dbError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &mapped) && store.IsReadOnly(err): // the read-only cause is added after the first mapping
		return &dbError{mapped.what, err}
	case mapped != nil:
		return err
	}
	var unfit *schema.Error
	if errors.As(err, &unfit) {
		return fmt.Errorf("notifyq: %s: %w", what, err)
	}
	switch store.Code(err) {
	case "3F000", "42P01", "42703", "42883", "42501": // schema, table, column, function, privilege
		return &dbError{what, errors.Join(ErrSchema, err)}
	}
	return &dbError{what, err}
}

// retryConflicts retries do a few times after transaction conflicts, and once if the server is no longer the primary.
func retryConflicts(ctx context.Context, do func() error) (err error) {
	const tries = 5
	for try := range tries {
		err = do()
		again := store.MayRepeat(err) || try == 0 && store.NewConnectionMayWrite(err)
		if !again || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// awaitSchema waits until the database is available and has a compatible schema; see dbpool.AwaitSchema.
func awaitSchema(ctx context.Context, pool *pgxpool.Pool, s *store.Store, log *slog.Logger, unavailableEvent string) error {
	err := dbpool.AwaitSchema(ctx, pool, s, log, unavailableEvent)
	var unfit *schema.Error
	switch {
	case err == nil || ctx.Err() != nil:
		return err
	case errors.As(err, &unfit):
		return fmt.Errorf("notifyq: %w", err) // already matches ErrSchema
	case store.IsMisfit(err):
		return fmt.Errorf("notifyq: %w: %w", ErrSchema, err)
	default:
		return &dbError{"connect", err}
	}
}
