package schema

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Install is migrate.Up for a new schema, with a script of the final schema. Package migrate sets it, so that notifyqtest needs no
// public API for that.
var Install func(ctx context.Context, pool *pgxpool.Pool, name, script string) error
