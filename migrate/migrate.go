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

// Options configures [Up], [Status] and [Validate]. The zero value works unless migrations are pending and the pool
// connects through a transaction pooler.
type Options struct {
	// Schema is the PostgreSQL schema for the notifyq tables. It must match [a-z_][a-z0-9_]* and be at most 63 bytes.
	// The default is "notifyq".
	Schema string

	// DirectURL is a connection string that bypasses a transaction pooler, such as PgBouncer in transaction mode. Only Up
	// uses it, because migrations need a dedicated session. It has the same syntax as for psql; unsupported parameters cause
	// an error. If it is empty, Up uses the pool's connection settings and its BeforeConnect hook.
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

// runOptions are Options with their defaults, and the waits that tests shorten.
type runOptions struct {
	Options
	lockPause     time.Duration
	progressEvery time.Duration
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
	// ErrPooled means that the connection goes through a pooler, where Up cannot hold the session lock that pending migrations
	// need. If Up could not tell, the error also wraps the failure of its second connection.
	ErrPooled = errors.New("the connection goes through a pooler such as PgBouncer; set Options.DirectURL to connect directly")
)

func (o Options) withDefaults() (runOptions, error) {
	if o.Schema == "" {
		o.Schema = schema.Default
	}

	if !schema.ValidName(o.Schema) {
		return runOptions{}, &schema.Error{Problem: schema.NameInvalid, Schema: o.Schema}
	}

	if o.LockTimeout == 0 {
		o.LockTimeout = DefaultLockTimeout
	}

	if o.LockTimeout < time.Millisecond || o.LockTimeout > math.MaxInt32*time.Millisecond {
		return runOptions{}, fmt.Errorf("LockTimeout %s must be between 1 ms and 24 days", o.LockTimeout)
	}

	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}

	return runOptions{Options: o, lockPause: lockPause, progressEvery: progressEvery}, nil
}

// Up migrates the schema to this release's version. It opens a dedicated connection with the pool's configuration, but
// does not run the pool's AfterConnect hook. To create the tables under a different owner, set the "role" connection
// parameter. If the schema was loaded from a schema-only dump, Up first restores its version.
//
// If no migration is pending, Up also works through a transaction pooler. Pending migrations need a direct connection, or a
// proxy that gives each connection its own backend. Behind any proxy, Up briefly opens a second connection to check that.
// It waits at most 15 s for a pooler to provide a backend.
//
// If the application's objects have names that a pending migration introduces, Up lists them in an error and changes nothing.
//
// The role needs the CREATE privilege on the schema, or on the database if the schema does not exist. If the schema is
// up to date, the privileges from [Grants] are enough. Errors wrap [ErrSchema], [ErrLocked], [ErrPooled] or a
// PostgreSQL error.
func Up(ctx context.Context, pool *pgxpool.Pool, opts Options) (Result, error) {
	valid, err := opts.withDefaults()
	if err != nil {
		return Result{}, fmt.Errorf("migrate: %w", err)
	}

	result, err := up(ctx, pool, valid)
	if err != nil {
		return Result{}, fmt.Errorf("migrate: %w", err)
	}
	return result, nil
}

func up(ctx context.Context, pool *pgxpool.Pool, opts runOptions) (Result, error) {
	// Each try has a new connection, because idle_session_timeout could end one that waits.
	var s *session
	var version int
	err := retryWhileHeld(ctx, opts, time.Now().Add(opts.LockTimeout), func() (err error) {
		s, err = connect(ctx, pool, opts)
		if err != nil {
			return err
		}

		version, err = s.finishIfUpToDate(ctx)
		if err != nil {
			s.close(ctx)
		}
		return err
	})
	if err != nil {
		return Result{}, err
	}
	defer s.close(ctx)

	if version < schema.Version {
		return s.upgrade(ctx)
	}

	logAhead(ctx, opts, version)
	return Result{From: version, To: version}, nil
}

// finishIfUpToDate returns the schema version. If no migration is pending, it also does the rest of Up's work. It uses one
// transaction, so it is safe behind a transaction pooler.
func (s *session) finishIfUpToDate(ctx context.Context) (version int, err error) {
	err = s.inTransaction(ctx, func() error {
		version, err = preflight(ctx, s.conn, s.opts)
		if err != nil {
			return err
		}

		if version == 0 {
			version, err = restoreLatestVersion(ctx, s.conn, s.opts)
			if err != nil {
				return err
			}
		}
		if version < schema.Version {
			return nil
		}

		if err := checkComplete(ctx, s.conn, s.opts); err != nil {
			return err
		}
		return settlePrivileges(ctx, s.conn, s.opts)
	})
	return version, err
}

// upgrade applies the pending migrations, which need a backend of their own.
func (s *session) upgrade(ctx context.Context) (Result, error) {
	if err := s.claim(ctx); err != nil {
		return Result{}, err
	}
	if err := acquireLocks(ctx, s.conn, s.opts); err != nil {
		return Result{}, err
	}

	// The previous lock holder may have migrated the schema already.
	from, err := startingVersion(ctx, s.conn, s.opts)
	if err != nil {
		return Result{}, err
	}

	if from < schema.Version {
		err = s.applyMigrations(ctx, from)
	} else {
		err = checkComplete(ctx, s.conn, s.opts)
	}
	if err != nil {
		return Result{}, err
	}

	if err := s.inTransaction(ctx, func() error { return settlePrivileges(ctx, s.conn, s.opts) }); err != nil {
		return Result{}, err
	}

	logAhead(ctx, s.opts, from)
	return Result{From: from, To: max(from, schema.Version)}, nil
}

// startingVersion returns the schema version, after checking that the later migrations can run. The caller must hold the lock.
func startingVersion(ctx context.Context, conn *pgx.Conn, opts runOptions) (int, error) {
	version, err := preflight(ctx, conn, opts)
	if err != nil {
		return 0, err
	}

	// Version 0 is either a new schema, or one loaded from a schema-only dump.
	recorded := version
	if recorded == 0 {
		version, err = inferVersion(ctx, conn, opts)
		if err != nil {
			return 0, err
		}
	}

	if err := checkNames(ctx, conn, opts.Schema, version); err != nil {
		return 0, err
	}

	if version != recorded {
		if err := restoreVersion(ctx, conn, opts, version); err != nil {
			return 0, err
		}
	}
	return version, nil
}

// checkComplete checks that an up-to-date schema has all its tables. It ignores missing privileges, because the application may use
// a different role.
func checkComplete(ctx context.Context, conn *pgx.Conn, opts runOptions) error {
	_, err := schema.Check(ctx, conn, opts.Schema)
	if hasProblem(err, schema.RightMissing) {
		return nil
	}
	return err
}

// settlePrivileges grants and revokes what an up-to-date schema needs. It must run in a transaction.
func settlePrivileges(ctx context.Context, conn *pgx.Conn, opts runOptions) error {
	if opts.GrantTo != "" {
		if err := runGrants(ctx, conn, opts); err != nil {
			return err
		}
	}

	if err := revokePublic(ctx, conn, opts); err != nil {
		return err
	}
	return warnOfCopiedPrivileges(ctx, conn, opts)
}

// applyMigrations creates the schema and applies pending migrations. The caller must hold the lock. tern only loads them, because
// it would reset the session's settings after each one.
func (s *session) applyMigrations(ctx context.Context, from int) error {
	if err := createSchema(ctx, s.conn, s.opts.Schema); err != nil {
		return err
	}
	if err := writeVersion(ctx, s.conn, s.opts.Schema, from); err != nil {
		return fmt.Errorf("create the version table: %w", explainError(err))
	}

	all, err := loadMigrations(ctx, s.opts.Schema)
	if err != nil {
		return err
	}

	citus, err := onCitus(ctx, s.conn)
	if err != nil {
		return err
	}

	migrator := &migrate.Migrator{Migrations: all}
	if citus {
		configureForCitus(migrator, s.opts, from)
	} else {
		configureSteps(migrator, s.opts, from)
	}

	started := time.Now()
	for _, migration := range all[from:schema.Version] {
		if err := s.checkBackend(ctx); err != nil {
			return err
		}

		s.opts.Logger.InfoContext(ctx, "migration starts", "schema", s.opts.Schema, "version", migration.Sequence, "name", migration.Name)
		if err := runMigration(ctx, s.conn, s.opts, migration); err != nil {
			return explainError(err)
		}
	}

	s.opts.Logger.InfoContext(ctx, "schema migrated",
		"schema", s.opts.Schema,
		"from", from,
		"to", schema.Version,
		"seconds", time.Since(started).Seconds(),
	)
	return nil
}

// runMigration applies a migration and records its version. One without steps does both in a transaction, which ends with the
// session if it fails.
func runMigration(ctx context.Context, conn *pgx.Conn, opts runOptions, migration *migrate.Migration) error {
	atomic := !migration.DisableFuncTx
	if atomic {
		if _, err := conn.Exec(ctx, "begin"); err != nil { // if ctx is done, Begin would close the session without resetting it
			return err
		}
	}

	if migration.UpFunc != nil {
		if err := migration.UpFunc(ctx, conn); err != nil {
			return err
		}
	} else if _, err := conn.Exec(ctx, migration.UpSQL); err != nil {
		return fmt.Errorf("%s: %w", migration.Name, err)
	}

	if err := setLockTimeout(ctx, conn, opts.LockTimeout); err != nil { // steps shorten it
		return err
	}
	if _, err := conn.Exec(ctx, "update "+versionTable(opts.Schema)+" set version = $1", migration.Sequence); err != nil {
		return err
	}
	if !atomic {
		return nil
	}

	_, err := conn.Exec(ctx, "commit")
	return err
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
