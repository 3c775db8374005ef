package demo

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// Foreign reports whether a schema has unfinished jobs or events that do not belong to a demo, which it assumes if the demo
// receiver's table is missing. It returns false for a missing or incomplete schema.
// Database errors are returned unredacted and may not be safe to log.
func Foreign(ctx context.Context, pool *pgxpool.Pool, name string) (bool, error) {
	if !schema.ValidName(name) {
		return false, &schema.Error{Problem: schema.NameInvalid, Schema: name}
	}

	quoted := schema.Quote(name)
	isDemo, err := exists(ctx, pool, "select to_regclass('"+quoted+".demo_webhook_events') is not null")
	if err != nil {
		return false, err
	}
	if isDemo {
		return false, nil
	}

	hasJobs, err := exists(ctx, pool, "select exists (select from "+quoted+".notification_queue)")
	if err != nil {
		return false, err
	}
	if hasJobs {
		return true, nil
	}

	return exists(ctx, pool, "select exists (select from "+quoted+".outbox_events where published_at is null)")
}

// exists runs a boolean query. It returns false if the schema, table or column does not exist.
func exists(ctx context.Context, pool *pgxpool.Pool, sql string) (found bool, err error) {
	err = pool.QueryRow(ctx, sql).Scan(&found)
	switch store.Code(err) {
	case "3F000", "42P01", "42703": // schema, table, column
		return false, nil
	}
	return found, err
}
