// Package migrate creates and upgrades the notifyq database schema. It is a separate package so that applications that
// do not run migrations do not link a migration tool.
//
// [Up] is safe to call from many processes concurrently, because it holds an advisory lock. It polls for the lock
// instead of blocking: a blocked statement holds a snapshot, which would stall the lock holder's CREATE INDEX
// CONCURRENTLY.
//
// Migrations run in transactions or in idempotent steps, so the next call resumes an interrupted upgrade. Statements
// that block workers wait only briefly for their locks and are retried. A schema from a newer release is left
// unchanged, so older binaries keep working during a rolling upgrade or after a rollback.
//
// To use another migration tool, apply the output of [SQL] or [UpgradeSQL] and of [Grants], and call [Validate] at
// startup.
package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// DefaultLockTimeout is the default for Options.LockTimeout.
const DefaultLockTimeout = time.Minute

// Options configures [Up], [Status] and [Validate]. The zero value works unless the pool connects through a connection
// pooler.
type Options struct {
	// Schema is the PostgreSQL schema for the notifyq tables. It must match [a-z_][a-z0-9_]* and be at most 63 bytes.
	// The default is "notifyq".
	Schema string

	// DirectURL is a connection string that bypasses a pooler such as PgBouncer. Only Up uses it, because Up needs a
	// dedicated session. It has the same syntax as for psql; unsupported parameters cause an error. If it is empty, Up
	// uses the pool's connection settings and its BeforeConnect hook.
	DirectURL string

	// LockTimeout is how long Up waits for another migration or for a table lock. The minimum is 1 ms. Zero means
	// DefaultLockTimeout.
	LockTimeout time.Duration

	// GrantTo is the application's role, if it differs from the migration role. Each call to Up grants it the
	// privileges listed by Grants. The migration role must own the schema.
	GrantTo string

	// Logger records progress, lock waits, and warnings of a newer schema or of excess privileges. Nil disables logging.
	Logger *slog.Logger
}

// Result holds the schema version before and after [Up]. The two are equal if no migration ran.
type Result struct {
	From int
	To   int
}

var (
	// ErrSchema means that the schema is missing or too old, the role lacks privileges, or the database is unsuitable,
	// for example because its encoding is not UTF-8.
	ErrSchema = schema.ErrIncompatible
	// ErrLocked means that another migration or session held a lock for longer than LockTimeout.
	ErrLocked = errors.New("another migration is running")
	// ErrPooled means that the connection goes through a pooler, where Up cannot hold a session lock.
	ErrPooled = errors.New("the connection goes through a pooler such as PgBouncer; set Options.DirectURL to connect directly")
)

func (o Options) withDefaults() (Options, error) {
	if o.Schema == "" {
		o.Schema = schema.Default
	}

	if !schema.ValidName(o.Schema) {
		return o, &schema.Error{Problem: schema.NameInvalid, Schema: o.Schema}
	}

	if o.LockTimeout == 0 {
		o.LockTimeout = DefaultLockTimeout
	}

	if o.LockTimeout < time.Millisecond || o.LockTimeout > math.MaxInt32*time.Millisecond {
		return o, fmt.Errorf("LockTimeout %s must be between 1 ms and 24 days", o.LockTimeout)
	}

	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o, nil
}

// Up migrates the schema to this release's version. It opens a dedicated connection with the pool's configuration, but
// does not run the pool's AfterConnect hook. To create the tables under a different owner, set the "role" connection
// parameter. If the schema was loaded from a schema-only dump, Up first restores its version.
//
// If the application's objects have names that a pending migration introduces, Up lists them in an error and changes nothing.
//
// The role needs the CREATE privilege on the schema, or on the database if the schema does not exist. If the schema is
// up to date, the privileges from [Grants] are enough. Errors wrap [ErrSchema], [ErrLocked], [ErrPooled] or a
// PostgreSQL error.
func Up(ctx context.Context, pool *pgxpool.Pool, opts Options) (Result, error) {
	result, err := up(ctx, pool, opts)
	if err != nil {
		return Result{}, fmt.Errorf("migrate: %w", err)
	}
	return result, nil
}

func up(ctx context.Context, pool *pgxpool.Pool, opts Options) (Result, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return Result{}, err
	}

	conn, err := connect(ctx, pool, opts)
	if err != nil {
		return Result{}, err
	}
	defer disconnect(ctx, conn)

	result, err := upgrade(ctx, conn, opts)
	if err != nil {
		return Result{}, err
	}

	if err := revokePublic(ctx, conn, opts); err != nil {
		return Result{}, err
	}
	if err := warnOfCopiedPrivileges(ctx, conn, opts); err != nil {
		return Result{}, err
	}

	return result, nil
}

func upgrade(ctx context.Context, conn *pgx.Conn, opts Options) (Result, error) {
	version, err := preflight(ctx, conn, opts)
	if err != nil {
		return Result{}, err
	}

	// With nothing to migrate or grant, there is no need to wait for the lock.
	if version >= schema.Version && opts.GrantTo == "" {
		return checkUpToDate(ctx, conn, opts, version)
	}

	if err := acquireLocks(ctx, conn, opts); err != nil {
		return Result{}, err
	}

	// The previous lock holder may have migrated the schema already.
	version, err = preflight(ctx, conn, opts)
	if err != nil {
		return Result{}, err
	}

	// Version 0 is either a new schema, or one loaded from a schema-only dump.
	recorded := version
	if recorded == 0 {
		version, err = inferVersion(ctx, conn, opts)
		if err != nil {
			return Result{}, err
		}
	}

	if err := checkNames(ctx, conn, opts.Schema, version); err != nil {
		return Result{}, err
	}

	if version != recorded {
		if err := restoreVersion(ctx, conn, opts, version); err != nil {
			return Result{}, err
		}
	}

	result := Result{From: version, To: schema.Version}
	if version >= schema.Version {
		result, err = checkUpToDate(ctx, conn, opts, version)
	} else {
		err = applyMigrations(ctx, conn, opts, version)
	}
	if err != nil {
		return Result{}, err
	}

	if opts.GrantTo != "" {
		if err := runGrants(ctx, conn, opts); err != nil {
			return Result{}, err
		}
	}
	return result, nil
}

// checkUpToDate returns the result for an up-to-date schema, after checking that it has all its tables.
// It ignores missing privileges, because the application may use a different role.
func checkUpToDate(ctx context.Context, conn *pgx.Conn, opts Options, version int) (Result, error) {
	_, err := schema.Check(ctx, conn, opts.Schema)
	if err != nil && !hasProblem(err, schema.RightMissing) {
		return Result{}, err
	}

	logAhead(ctx, opts, version)
	return Result{From: version, To: version}, nil
}

// applyMigrations creates the schema and applies pending migrations. The caller must hold the lock.
func applyMigrations(ctx context.Context, conn *pgx.Conn, opts Options, from int) error {
	if err := disableTransactionTimeout(ctx, conn); err != nil {
		return err
	}
	if err := createSchema(ctx, conn, opts.Schema); err != nil {
		return err
	}

	migrator, err := migrate.NewMigrator(ctx, conn, versionTable(opts.Schema))
	if err != nil {
		return fmt.Errorf("create the version table: %w", explainError(err))
	}

	if err := loadTemplates(migrator, opts.Schema); err != nil {
		return err
	}

	citus, err := onCitus(ctx, conn)
	if err != nil {
		return err
	}

	if citus {
		configureForCitus(migrator, opts, from)
	} else {
		configureSteps(migrator, opts, from)
	}

	started := time.Now()
	migrator.OnStart = func(version int32, name, _, _ string) {
		_ = disableTransactionTimeout(ctx, conn) // an error aborts the transaction, so the migration reports it
		opts.Logger.InfoContext(ctx, "migration starts", "schema", opts.Schema, "version", version, "name", name)
	}

	if err := migrator.MigrateTo(ctx, schema.Version); err != nil {
		return explainError(err)
	}

	opts.Logger.InfoContext(ctx, "schema migrated",
		"schema", opts.Schema,
		"from", from,
		"to", schema.Version,
		"seconds", time.Since(started).Seconds(),
	)
	return nil
}

const schemaExistsSQL = "select exists (select from pg_catalog.pg_namespace where nspname = $1)"

// createSchema checks for the schema first, because even CREATE SCHEMA IF NOT EXISTS requires the CREATE privilege.
func createSchema(ctx context.Context, conn *pgx.Conn, name string) error {
	var exists bool
	if err := conn.QueryRow(ctx, schemaExistsSQL, name).Scan(&exists); err != nil {
		return fmt.Errorf("create the schema: %w", err)
	}
	if exists {
		return nil
	}

	if _, err := conn.Exec(ctx, "create schema if not exists "+schema.Quote(name)); err != nil {
		return fmt.Errorf("create the schema: %w", err)
	}
	return nil
}
