package dev

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/migrate"
)

// An inherited DATABASE_URL may be a real system's, whose jobs the mock provider would mark as sent. So -dev uses only a schema
// that it created, or one without any row. It cannot go by the jobs, because a real queue may be idle or pruned.

// markerTable is an empty table in each schema that -dev was the first to use. It precedes the migrations, so that a run that died can resume.
const markerTable = "created_by_dev"

const remedy = "unset DATABASE_URL, or set DATABASE_SCHEMA to a new name"

// prepareSchema migrates the schema, unless it is another system's.
func prepareSchema(ctx context.Context, pool *pgxpool.Pool, name string, temporaryDB bool, show screen) error {
	if !temporaryDB {
		if err := claimSchema(ctx, pool, name); err != nil {
			return fmt.Errorf("DATABASE_URL: %w", err)
		}
		if err := checkWorkers(ctx, pool, name); err != nil {
			return fmt.Errorf("DATABASE_URL: %w", err)
		}
		show.printDatabase(pool.Config().ConnConfig, name)
	}

	_, err := migrate.Up(ctx, pool, migrate.Options{Schema: name})
	return err
}

const (
	claimLockSQL = "select pg_advisory_xact_lock(hashtextextended('notifyq -dev', 0))"

	// Either table shows that notifyq is installed. The first one precedes the migrations, but a dump may have excluded it.
	schemaStateSQL = `
		select count(*) > 0, count(*) filter (where c.relname = $2) > 0,
		       count(*) filter (where c.relname in ('` + schema.VersionTable + `', 'notification_queue')) > 0
		  from pg_namespace n left join pg_class c on c.relnamespace = n.oid
		 where n.nspname = $1`
)

// claimSchema marks a new or unused schema. It fails if a schema without the marker has been used.
func claimSchema(ctx context.Context, pool *pgxpool.Pool, name string) error {
	return pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, claimLockSQL); err != nil {
			return err
		}

		var exists, marked, installed bool
		err := tx.QueryRow(ctx, schemaStateSQL, pgx.QueryExecModeExec, name, markerTable).Scan(&exists, &marked, &installed)
		if err != nil {
			return err
		}
		if marked {
			return nil
		}
		if installed {
			if err := checkUnused(ctx, tx, name); err != nil {
				return err
			}
		}

		sql := "create table " + schema.Quote(name) + "." + markerTable + " ()"
		if !exists { // even IF NOT EXISTS needs the CREATE privilege on the database
			sql = "create schema " + schema.Quote(name) + "; " + sql
		}
		if _, err := tx.Exec(ctx, sql); err != nil {
			return fmt.Errorf("create the schema %s: %w", name, err)
		}
		return nil
	})
}

// An older schema lacks some tables.
const existingTablesSQL = `
	select c.relname::text from pg_namespace n join pg_class c on c.relnamespace = n.oid where n.nspname = $1 and c.relname = any($2::text[])`

// checkUnused fails if any of notifyq's tables has a row. A deployed system has some before its first job, such as its keys.
func checkUnused(ctx context.Context, tx pgx.Tx, name string) error {
	rows, _ := tx.Query(ctx, existingTablesSQL, pgx.QueryExecModeExec, name, schema.Tables())
	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}

	sql := "select false"
	for _, table := range tables {
		sql += " or exists (select from " + schema.Quote(name) + "." + table + ")"
	}

	var used bool
	if err := tx.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&used); err != nil {
		return err
	}
	if used {
		return fmt.Errorf("-dev did not create the schema %s, and could mark real notifications as sent; %s", name, remedy)
	}
	return nil
}

const (
	checkWorkersEvery  = 250 * time.Millisecond
	codeUndefinedTable = "42P01"
)

var errOtherWorker = errors.New("a worker other than -dev has used the schema")

// checkWorkers fails if an application has begun to use a schema that -dev has marked. Its first worker leaves a lasting row, which
// the worker of -dev does not.
func checkWorkers(ctx context.Context, pool *pgxpool.Pool, name string) error {
	sql := "select exists (select from " + schema.Quote(name) + ".database_origins)"

	var found bool
	err := pool.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&found)
	if store.Code(err) == codeUndefinedTable { // not migrated yet
		return nil
	}
	if err != nil {
		return err
	}
	if found {
		return fmt.Errorf("%w %s, and -dev could mark its notifications as sent; %s", errOtherWorker, name, remedy)
	}
	return nil
}

// watchWorkers repeats checkWorkers until it finds a worker, or ctx is done. It waits out an outage, as the node does.
func watchWorkers(ctx context.Context, pool *pgxpool.Pool, name string) error {
	for ctx.Err() == nil {
		if err := checkWorkers(ctx, pool, name); errors.Is(err, errOtherWorker) {
			return fmt.Errorf("DATABASE_URL: %w", err)
		}
		timing.Sleep(ctx, checkWorkersEvery)
	}
	return nil
}
