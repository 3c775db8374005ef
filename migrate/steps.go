package migrate

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

const (
	// firstInSteps is the first migration that runs step by step, each in a transaction of its own.
	firstInSteps = 4

	// lockTry is how much longer than PostgreSQL's deadlock_timeout a statement stands in line for a lock that excludes workers, who all
	// stand behind it. After that timeout an autovacuum that has the table gives way.
	lockTry = 500 * time.Millisecond
	// lockPause lets those who stood behind it work.
	lockPause = 2 * time.Second
)

var (
	stepMark = regexp.MustCompile(`(?m)^---- step: (.+) ----$`)
	// concurrently is what can't run in a transaction with others, and need not where nobody uses the tables yet.
	concurrently = regexp.MustCompile(`(?m)^(create index|drop index) concurrently `)
	building     = regexp.MustCompile(`(?m)^create index concurrently if not exists (\w+) `)
)

// step is a part of a migration. It changes nothing if it has run before. alone are its statements where each has to be sent by itself.
type step struct {
	what, sql string
	alone     []string
}

// stepsOf parts a migration at its marks. One without any is a single step.
func stepsOf(m *migrate.Migration) (steps []step) {
	marks := stepMark.FindAllStringSubmatchIndex(m.UpSQL, -1)
	if len(marks) == 0 {
		return []step{{what: m.Name, sql: m.UpSQL}}
	}
	for i, at := range marks {
		end := len(m.UpSQL)
		if i+1 < len(marks) {
			end = marks[i+1][0]
		}
		steps = append(steps, step{what: m.UpSQL[at[2]:at[3]], sql: m.UpSQL[at[1]:end]})
	}
	return steps
}

// inOneTransaction is a migration's text for tables that nobody uses yet.
func inOneTransaction(sql string) string { return concurrently.ReplaceAllString(sql, "$1 ") }

// runInSteps lets the migrations that can run on large tables do so without holding up who uses them. On a new schema they run
// as migrate.SQL has them: building an index concurrently would wait for every transaction of the host.
func runInSteps(m *migrate.Migrator, opts Options, from int) {
	for _, migration := range m.Migrations[firstInSteps-1:] {
		steps := stepsOf(migration)
		if from == 0 {
			steps = []step{{what: migration.Name, sql: inOneTransaction(migration.UpSQL)}}
		}
		runSteps(migration, opts, steps)
	}
}

func runSteps(migration *migrate.Migration, opts Options, steps []step) {
	migration.UpSQL, migration.DisableFuncTx = "", true
	migration.UpFunc = func(ctx context.Context, conn *pgx.Conn) error {
		for _, s := range steps {
			started := time.Now()
			opts.Logger.InfoContext(ctx, "migration step starts", "schema", opts.Schema, "name", migration.Name, "step", s.what)
			if err := runStep(ctx, conn, opts, s); err != nil {
				return fmt.Errorf("%s: %s: %w", migration.Name, s.what, err)
			}
			opts.Logger.InfoContext(ctx, "migration step done", "schema", opts.Schema, "name", migration.Name, "step", s.what,
				"seconds", time.Since(started).Seconds())
		}
		return nil
	}
}

// runStep tries a step until it has its locks, or LockTimeout is over.
func runStep(ctx context.Context, conn *pgx.Conn, opts Options, s step) error {
	if concurrently.MatchString(s.sql) {
		return tryStep(ctx, conn, opts, s, opts.LockTimeout) // nobody stands behind it, and it would begin from the start
	}
	const sql = `select s.setting::bigint from pg_catalog.pg_settings s where s.name = 'deadlock_timeout'`
	var vacuumStays int64 // in milliseconds
	if err := conn.QueryRow(ctx, sql).Scan(&vacuumStays); err != nil {
		return err
	}
	try := time.Duration(vacuumStays)*time.Millisecond + lockTry
	deadline := time.Now().Add(opts.LockTimeout)
	for {
		err := tryStep(ctx, conn, opts, s, max(min(try, time.Until(deadline)), time.Millisecond))
		if !lockedOut(err) || time.Now().After(deadline) {
			return err
		}
		pid, age := oldestUser(ctx, conn, opts.Schema)
		opts.Logger.InfoContext(ctx, "waiting for a lock on a table", "schema", opts.Schema, "step", s.what, "backend", pid,
			"transactionSeconds", age, "secondsLeft", int(time.Until(deadline).Seconds()))
		if err := sleep(ctx, min(lockPause, max(time.Until(deadline), 0))); err != nil {
			return err
		}
	}
}

func tryStep(ctx context.Context, conn *pgx.Conn, opts Options, s step, wait time.Duration) error {
	if _, err := conn.Exec(ctx, "select pg_catalog.set_config('lock_timeout', $1, false)", strconv.FormatInt(wait.Milliseconds(), 10)); err != nil {
		return err
	}
	if index := building.FindStringSubmatch(s.sql); index != nil {
		// Citus would take IF NOT EXISTS for a build that has failed.
		if done, err := built(ctx, conn, opts.Schema, index[1]); done || err != nil {
			return err
		}
	}
	if concurrently.MatchString(s.sql) {
		defer tellProgress(ctx, conn, opts, s)()
	}
	if s.alone == nil {
		_, err := conn.Exec(ctx, s.sql)
		return err
	}
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return execEach(ctx, tx.Conn(), s.alone) })
}

// built tells whether an index is there, and removes what a build that failed has left: one that is kept up to date and serves nobody.
func built(ctx context.Context, conn *pgx.Conn, schemaName, index string) (valid bool, err error) {
	const find = `
		select i.indisvalid from pg_catalog.pg_index i
		  join pg_catalog.pg_class c on c.oid = i.indexrelid
		  join pg_catalog.pg_namespace n on n.oid = c.relnamespace
		 where n.nspname = $1 and c.relname = $2`
	err = conn.QueryRow(ctx, find, schemaName, index).Scan(&valid)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	if err != nil || valid {
		return valid, err
	}
	_, err = conn.Exec(ctx, "drop index concurrently if exists "+schema.Quote(schemaName)+"."+schema.Quote(index))
	return false, err
}

// lockedOut tells an error after which the same step can simply be tried again.
func lockedOut(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && (pg.Code == codeLockNotAvailable || pg.Code == codeDeadlock)
}

// oldestUser is, for people, the backend that has used a table of the schema for the longest time, and for how many seconds. 0 if
// there is none left, and for the time if the role may not see it.
func oldestUser(ctx context.Context, conn *pgx.Conn, schemaName string) (pid, seconds int) {
	const sql = `
		select l.pid, coalesce(extract(epoch from pg_catalog.clock_timestamp() - a.xact_start), 0)::int
		  from pg_catalog.pg_locks l
		  join pg_catalog.pg_class c on c.oid = l.relation
		  join pg_catalog.pg_namespace n on n.oid = c.relnamespace and n.nspname = $1
		  left join pg_catalog.pg_stat_activity a on a.pid = l.pid
		 where l.granted and l.pid <> pg_catalog.pg_backend_pid()
		   and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = pg_catalog.current_database())
		 order by a.xact_start limit 1`
	if err := conn.QueryRow(ctx, sql, schemaName).Scan(&pid, &seconds); err != nil {
		return 0, 0
	}
	return pid, seconds
}
