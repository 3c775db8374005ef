package migrate

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

const (
	// firstInSteps is the first migration that runs step by step, each in a transaction of its own.
	firstInSteps = 4

	// extraLockWait is how long a statement waits for a table lock beyond deadlock_timeout, after which autovacuum yields. It
	// is short because workers queue behind the waiting statement.
	extraLockWait = 500 * time.Millisecond
)

// lockPause lets blocked workers catch up between tries.
const lockPause = 2 * time.Second

var (
	stepMarkPattern = regexp.MustCompile(`(?m)^---- step: (.+) ----$`)
	// concurrentPattern matches statements that cannot run inside a transaction.
	concurrentPattern = regexp.MustCompile(`(?m)^(create index|drop index) concurrently `)
	indexBuildPattern = regexp.MustCompile(`(?m)^create index concurrently if not exists (\w+) `)
)

// step is an idempotent part of a migration.
type step struct {
	description        string
	sql                string
	separateStatements []string // if set, these are sent one by one instead of sql
}

// stepsOf splits a migration at its step markers. A migration without markers is a single step.
func stepsOf(migration *migrate.Migration) []step {
	marks := stepMarkPattern.FindAllStringSubmatchIndex(migration.UpSQL, -1)
	if len(marks) == 0 {
		return []step{{description: migration.Name, sql: migration.UpSQL}}
	}

	var steps []step
	for i, mark := range marks {
		// A step's SQL runs from the end of its marker to the start of the next.
		start := mark[1]
		end := len(migration.UpSQL)
		if i+1 < len(marks) {
			end = marks[i+1][0]
		}

		title := migration.UpSQL[mark[2]:mark[3]]
		steps = append(steps, step{description: title, sql: migration.UpSQL[start:end]})
	}
	return steps
}

// inOneTransaction removes CONCURRENTLY, which is unnecessary for tables that are not in use yet.
func inOneTransaction(sql string) string { return concurrentPattern.ReplaceAllString(sql, "$1 ") }

// configureSteps makes migrations run step by step so that they do not block users of large tables. On a new schema, each
// runs in one transaction, because a concurrent index build would wait for all of the application's transactions.
func configureSteps(migrator *migrate.Migrator, opts runOptions, from int) {
	for _, migration := range migrator.Migrations[firstInSteps-1:] {
		steps := stepsOf(migration)
		if from == 0 {
			steps = []step{{description: migration.Name, sql: inOneTransaction(migration.UpSQL)}}
		}
		setSteps(migration, opts, steps)
	}
}

// setSteps replaces a migration's SQL with a function that runs the steps outside a transaction.
func setSteps(migration *migrate.Migration, opts runOptions, steps []step) {
	migration.UpSQL = ""
	migration.DisableFuncTx = true
	migration.UpFunc = func(ctx context.Context, conn *pgx.Conn) error {
		for _, s := range steps {
			started := time.Now()
			opts.Logger.InfoContext(ctx, "migration step starts", "schema", opts.Schema, "name", migration.Name, "step", s.description)

			if err := runStep(ctx, conn, opts, s); err != nil {
				return fmt.Errorf("%s: %s: %w", migration.Name, s.description, err)
			}

			opts.Logger.InfoContext(ctx, "migration step done",
				"schema", opts.Schema,
				"name", migration.Name,
				"step", s.description,
				"seconds", time.Since(started).Seconds(),
			)
		}
		return nil
	}
}

// runStep retries a step until it acquires its locks or LockTimeout passes.
func runStep(ctx context.Context, conn *pgx.Conn, opts runOptions, s step) error {
	if concurrentPattern.MatchString(s.sql) {
		// A concurrent statement blocks no workers, and a retry would restart its build. It gets the whole timeout at
		// once.
		return tryStep(ctx, conn, opts, s, opts.LockTimeout)
	}

	const sql = `select s.setting::bigint from pg_catalog.pg_settings s where s.name = 'deadlock_timeout'`
	var deadlockTimeoutMillis int64
	if err := conn.QueryRow(ctx, sql).Scan(&deadlockTimeoutMillis); err != nil {
		return err
	}

	maxWait := time.Duration(deadlockTimeoutMillis)*time.Millisecond + extraLockWait
	deadline := time.Now().Add(opts.LockTimeout)
	for {
		wait := min(maxWait, time.Until(deadline))
		wait = max(wait, time.Millisecond) // 0 would disable lock_timeout

		err := tryStep(ctx, conn, opts, s, wait)
		if !isLockConflict(err) || time.Now().After(deadline) {
			return err
		}

		pid, age := oldestUser(ctx, conn, opts.Schema)
		opts.Logger.InfoContext(ctx, "waiting for a lock on a table",
			"schema", opts.Schema,
			"step", s.description,
			"backend", pid,
			"transactionSeconds", age,
			"secondsLeft", int(time.Until(deadline).Seconds()),
		)

		remaining := max(time.Until(deadline), 0)
		if err := sleep(ctx, min(opts.lockPause, remaining)); err != nil {
			return err
		}
	}
}

func setLockTimeout(ctx context.Context, conn *pgx.Conn, wait time.Duration) error {
	_, err := conn.Exec(ctx, "select pg_catalog.set_config('lock_timeout', $1, false)", strconv.FormatInt(wait.Milliseconds(), 10))
	return err
}

func tryStep(ctx context.Context, conn *pgx.Conn, opts runOptions, s step, wait time.Duration) error {
	if err := setLockTimeout(ctx, conn, wait); err != nil {
		return err
	}

	if index := indexBuildPattern.FindStringSubmatch(s.sql); index != nil {
		// On Citus, IF NOT EXISTS on an existing index is treated as a failed build.
		exists, err := built(ctx, conn, opts.Schema, index[1])
		if err != nil {
			return err
		}
		if exists {
			return nil
		}
	}

	if concurrentPattern.MatchString(s.sql) {
		stop, err := logProgress(ctx, conn, opts, s)
		if err != nil {
			return err
		}
		defer stop()
	}

	if s.separateStatements == nil {
		_, err := conn.Exec(ctx, s.sql)
		return err
	}

	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return execEach(ctx, tx.Conn(), s.separateStatements) })
}

// built reports whether a valid index exists. It drops an invalid index left by a failed build.
func built(ctx context.Context, conn *pgx.Conn, schemaName, index string) (valid bool, err error) {
	const sql = `
		select i.indisvalid from pg_catalog.pg_index i
		  join pg_catalog.pg_class c on c.oid = i.indexrelid
		  join pg_catalog.pg_namespace n on n.oid = c.relnamespace
		 where n.nspname = $1 and c.relname = $2`

	err = conn.QueryRow(ctx, sql, schemaName, index).Scan(&valid)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if valid {
		return true, nil
	}

	_, err = conn.Exec(ctx, "drop index concurrently if exists "+schema.Quote(schemaName)+"."+schema.Quote(index))
	return false, err
}

// isLockConflict reports whether err is a lock timeout or deadlock, after which the step can be retried.
func isLockConflict(err error) bool { return hasCode(err, codeLockNotAvailable, codeDeadlock) }

// oldestUser returns the PID and age of the oldest transaction that locks a table in the schema. Both are 0 if there is
// none, and the age is 0 if the role cannot see it.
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
