package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/postgres/dsn"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// oldestServer is the first PostgreSQL version with SQL-standard function bodies, which the migrations use.
const oldestServer = 140000

// SQLSTATE codes that get special handling.
const (
	codeProtocolViolation  = "08P01"
	codeUndefinedObject    = "42704"
	codeLockNotAvailable   = "55P03"
	codeDeadlock           = "40P01"
	codeFeatureRefused     = "0A000"
	codeInsufficientRights = "42501"
)

// poolKey names the pool in a connection's custom data. A second connection must run the pool's BeforeConnect hook again, because
// the first one's password may have expired.
const poolKey = "notifyq: pool"

// connect opens a dedicated connection and overrides role and database defaults that could break a migration. The
// overrides are startup parameters so that they survive tern's session reset after each migration.
func connect(ctx context.Context, pool *pgxpool.Pool, opts Options) (*pgx.Conn, error) {
	cfg, err := connConfig(ctx, pool, opts)
	if err != nil {
		return nil, err
	}

	cfg.DefaultQueryExecMode = pgx.QueryExecModeExec
	maps.Copy(cfg.RuntimeParams, map[string]string{
		"search_path":                         "pg_catalog",
		"statement_timeout":                   "0",
		"lock_timeout":                        strconv.FormatInt(opts.LockTimeout.Milliseconds(), 10),
		"idle_in_transaction_session_timeout": "0",
		"idle_session_timeout":                "0",
		"default_transaction_isolation":       "read committed",
		"client_encoding":                     "UTF8",
		"client_min_messages":                 "warning",
	})

	if cfg.OnNotice == nil { // an unauthorized GRANT raises only a warning
		cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
			opts.Logger.WarnContext(ctx, "PostgreSQL warns", "code", n.Code, "message", n.Message)
		}
	}

	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, explainConnect(err)
	}

	conn.PgConn().CustomData()[poolKey] = pool
	return conn, nil
}

func connConfig(ctx context.Context, pool *pgxpool.Pool, opts Options) (*pgx.ConnConfig, error) {
	if opts.DirectURL != "" {
		cfg, err := dsn.Parse(opts.DirectURL)
		if err != nil {
			return nil, fmt.Errorf("Options.DirectURL: %w", err)
		}
		return cfg.ConnConfig, nil
	}

	cfg := pool.Config()
	if cfg.BeforeConnect != nil { // may fetch a short-lived password
		if err := cfg.BeforeConnect(ctx, cfg.ConnConfig); err != nil {
			return nil, err
		}
	}
	return cfg.ConnConfig, nil
}

func explainConnect(err error) error {
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) {
		return err
	}

	switch {
	// PgBouncer rejects unknown startup parameters.
	case pgErr.Code == codeProtocolViolation && strings.Contains(pgErr.Message, "startup parameter"):
		return fmt.Errorf("%w: %w", ErrPooled, err)
	case pgErr.Code == codeUndefinedObject:
		return fmt.Errorf("%w: %w", &schema.Error{Problem: schema.ServerTooOld}, err)
	}
	return err
}

// disconnect closes the session and releases its locks, even if ctx is done.
func disconnect(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	_ = conn.Close(ctx) // the result no longer depends on the connection
}

// preflight checks the prerequisites of a migration and returns the schema version, or 0 if there is no schema.
func preflight(ctx context.Context, conn *pgx.Conn, opts Options) (version int, err error) {
	if err := checkServer(ctx, conn, opts); err != nil {
		return 0, err
	}
	if err := checkGrantee(ctx, conn, opts); err != nil {
		return 0, err
	}

	version, err = installedVersion(ctx, conn, opts.Schema)
	if err != nil {
		return 0, err
	}
	if version >= schema.Version {
		return version, nil
	}

	if err := checkMayCreate(ctx, conn, opts.Schema); err != nil {
		return 0, err
	}

	return version, nil
}

func checkServer(ctx context.Context, conn *pgx.Conn, opts Options) error {
	var (
		server      int
		lockTimeout string
	)

	const sql = `
		select pg_catalog.current_setting('server_version_num')::int, s.setting
		  from pg_catalog.pg_settings s where s.name = 'lock_timeout'`

	if err := conn.QueryRow(ctx, sql).Scan(&server, &lockTimeout); err != nil {
		return err
	}

	switch {
	case server < oldestServer:
		return &schema.Error{Problem: schema.ServerTooOld}
	// A pooler configured to ignore startup parameters drops lock_timeout.
	case lockTimeout != strconv.FormatInt(opts.LockTimeout.Milliseconds(), 10):
		return ErrPooled
	}
	return nil
}

// checkMayCreate checks the CREATE privilege up front to avoid a partial migration. It respects
// default_transaction_read_only, which operators use to freeze a database.
func checkMayCreate(ctx context.Context, conn *pgx.Conn, schemaName string) error {
	const sql = `
		select pg_catalog.current_database(), current_user::text, n.oid is not null,
		       pg_catalog.has_database_privilege(d.oid, 'CREATE'),
		       coalesce(pg_catalog.has_schema_privilege(n.oid, 'CREATE'), false),
		       pg_catalog.current_setting('transaction_read_only')::boolean
		  from pg_catalog.pg_database d
		  left join pg_catalog.pg_namespace n on n.nspname = $1
		 where d.datname = pg_catalog.current_database()`

	var (
		database   string
		role       string
		exists     bool
		onDatabase bool
		onSchema   bool
		readOnly   bool
	)

	err := conn.QueryRow(ctx, sql, schemaName).Scan(&database, &role, &exists, &onDatabase, &onSchema, &readOnly)
	if err != nil {
		return err
	}

	switch {
	case readOnly:
		return &schema.Error{Problem: schema.ReadOnly, Schema: schemaName}
	case exists && !onSchema:
		return &schema.Error{Problem: schema.RightMissing, Schema: schemaName, Role: role, Right: "CREATE"}
	case !exists && !onDatabase:
		return &schema.Error{Problem: schema.CannotCreate, Schema: schemaName, Role: role, Object: database}
	}

	return nil
}

// disableTransactionTimeout turns off PostgreSQL 17's transaction_timeout. It cannot be a startup parameter, because
// older servers would reject it.
func disableTransactionTimeout(ctx context.Context, conn *pgx.Conn) error {
	const sql = `
		select pg_catalog.set_config(s.name, '0', false) from pg_catalog.pg_settings s where s.name = 'transaction_timeout'`
	_, err := conn.Exec(ctx, sql)
	return err
}

// explainError adds context to PostgreSQL errors.
func explainError(err error) error {
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) {
		return err
	}

	switch pgErr.Code {
	case codeLockNotAvailable:
		return fmt.Errorf("%w, or another session held a lock for longer than LockTimeout: %w", ErrLocked, err)
	case codeFeatureRefused: // for example, altering a column that a user's view depends on
		return fmt.Errorf("%w (%s)", err, pgErr.Detail)
	case codeInsufficientRights:
		return fmt.Errorf("%w: the role must own the schema's tables: %w", ErrSchema, err)
	}
	return err
}
