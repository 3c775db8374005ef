package app

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/migrate"
)

// migrate runs migrate up or migrate status, and returns the exit code.
func (p Process) migrate(ctx context.Context, action string) int {
	if action == "down" {
		return p.usageError("notifyq has no down migrations; to roll back, deploy the previous release and keep the schema")
	}
	if action != "up" && action != "status" {
		return p.usageError("unknown command: migrate " + action + "; expected up, status or sql")
	}

	s, ok := p.loadSettings(settings.Options{Only: settings.PartDatabase})
	if !ok {
		return exitSettings
	}

	log := slog.New(slog.NewTextHandler(p.Stderr, nil))
	pool, err := openPool(ctx, primaryURL(s), 1, p.name(), log)
	if err != nil {
		return p.finish(err)
	}
	defer closePools(pool)

	opts := migrate.Options{
		Schema:  s.DatabaseSchema,
		GrantTo: s.DatabaseGrantTo,
		Logger:  log,
	}

	if action == "up" {
		err = migrateUp(ctx, pool, opts, p.Stdout)
	} else {
		err = migrateStatus(ctx, pool, opts, p.Stdout)
	}
	if err != nil {
		_, _ = fmt.Fprintf(p.Stderr, "%s: migrate %s: %s\n", p.name(), action, describeDatabaseError(err))
		return exitFailed
	}
	return exitOK
}

func (p Process) migrateSQL(args []string) int {
	var opts migrate.UpgradeOptions
	flags := flag.NewFlagSet("migrate sql", flag.ContinueOnError)
	flags.SetOutput(io.Discard)

	flags.Func("from", "", func(text string) (err error) {
		opts.From, err = strconv.Atoi(text) // flag.Int would read 011 as octal
		return err
	})

	flags.BoolVar(&opts.Online, "online", false, "")
	if flags.Parse(args) != nil || flags.NArg() > 0 {
		return p.usageError("migrate sql takes only -from N, where N is the version that migrate status shows, and -online")
	}

	s, ok := p.loadSettings(settings.Options{Only: settings.PartSchema})
	if !ok {
		return exitSettings
	}

	opts.Schema = s.DatabaseSchema
	sql, err := migrate.UpgradeSQL(opts)
	if err != nil {
		return p.usageError(err.Error())
	}

	_, err = io.WriteString(p.Stdout, sql)
	return p.finish(err)
}

func migrateUp(ctx context.Context, pool *pgxpool.Pool, opts migrate.Options, out io.Writer) error {
	ownPool, err := dbpool.OwnPool(ctx, pool, 1) // times out on an unresponsive host, so that it can retry
	if err != nil {
		return err
	}
	defer closePools(ownPool)

	result, err := migrateWithRetry(ctx, ownPool, opts)
	if err != nil {
		return err
	}

	switch {
	case result.From != result.To:
		_, _ = fmt.Fprintf(out, "schema %s: version %d -> %d\n", opts.Schema, result.From, result.To)
	case opts.GrantTo != "":
		_, _ = fmt.Fprintf(out, "schema %s is at version %d; granted privileges to %s\n", opts.Schema, result.To, opts.GrantTo)
	default:
		_, _ = fmt.Fprintf(out, "schema %s is at version %d; nothing to do\n", opts.Schema, result.To)
	}
	return nil
}

// migrateWithRetry migrates, retrying until ctx is done while the database is unavailable.
func migrateWithRetry(ctx context.Context, pool *pgxpool.Pool, opts migrate.Options) (migrate.Result, error) {
	for tries := 1; ; tries++ {
		result, err := migrate.Up(ctx, pool, opts)
		if err == nil {
			return result, nil
		}
		if ctx.Err() != nil || !databaseUnavailable(err) {
			return result, err
		}

		pause := timing.Backoff(tries, rand.Float64())
		opts.Logger.WarnContext(ctx, "waiting for the database", "reason", describeDatabaseError(err), "retryInMs", pause.Milliseconds())
		timing.Sleep(ctx, pause)

		if ctx.Err() != nil {
			return result, err
		}
	}
}

// databaseUnavailable reports whether the server is unreachable, starting, stopping or full. An interrupted migration
// can be resumed.
func databaseUnavailable(err error) bool {
	var (
		errno  syscall.Errno
		lookup *net.DNSError
	)

	if store.IsProxyOutage(err) {
		return true
	}

	switch code := store.Code(err); code {
	case "":
		return errors.As(err, &errno) || errors.As(err, &lookup) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
			pgconn.Timeout(err)
	case "53300", "57P01", "57P02", "57P03": // too_many_connections, admin_shutdown, crash_shutdown, cannot_connect_now
		return true
	default:
		isConnectionException := strings.HasPrefix(code, "08")
		return isConnectionException && !errors.Is(err, migrate.ErrPooled)
	}
}

func migrateStatus(ctx context.Context, pool *pgxpool.Pool, opts migrate.Options, out io.Writer) error {
	state, err := migrate.Status(ctx, pool, opts)
	if err != nil {
		return err
	}

	_, _ = fmt.Fprintf(out, "schema %s: version %d of %d\n", opts.Schema, state.Current, state.Latest)
	for _, m := range state.Migrations {
		word := "pending"
		if m.Applied {
			word = "applied"
		}
		_, _ = fmt.Fprintf(out, "  %3d  %s  %s\n", m.Version, word, m.Name)
	}
	return nil
}
