package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// Two of pgx's query modes use the text format, which depends on session settings. pgx requires ISO dates, hex bytea
// and array_nulls. formatsSQL sets these for one transaction, so it is safe with PgBouncer.
const formatsSQL = `select set_config('datestyle', 'ISO', true), set_config('bytea_output', 'hex', true), set_config('array_nulls', 'on', true)`

// In a caller's transaction, the original values are saved in custom settings and restored afterwards. After an error,
// the rollback restores them.
const (
	keepFormatsSQL = `
select set_config('notifyq.datestyle', current_setting('datestyle'), true),
       set_config('notifyq.bytea_output', current_setting('bytea_output'), true),
       set_config('notifyq.array_nulls', current_setting('array_nulls'), true)`
	restoreFormatsSQL = `
select set_config('datestyle', current_setting('notifyq.datestyle'), true),
       set_config('bytea_output', current_setting('notifyq.bytea_output'), true),
       set_config('array_nulls', current_setting('notifyq.array_nulls'), true)`
)

// checkEncoding requires UTF-8 for the database, so that it can store any text, and for the connection, so that text is
// not corrupted. The server reports both settings unprompted, so no round trip is needed.
func checkEncoding(conn *pgx.Conn) error {
	reported := conn.PgConn().ParameterStatus
	return fitEncodings(reported("server_encoding"), reported("client_encoding"))
}

func fitEncodings(server, client string) error {
	switch {
	case server != "UTF8":
		return &schema.Error{Problem: schema.EncodingNotUTF8, Encoding: server}
	case client != "UTF8":
		return &schema.Error{Problem: schema.ClientEncodingNotUTF8, Encoding: client}
	default:
		return nil
	}
}

// open queues the statements that begin a transaction.
func open(b *pgx.Batch, conn *pgx.Conn, begin string, first prelude) {
	is, sql := traitsOf(conn), first.before17
	if is.since17 {
		sql = first.since17
	}
	b.Queue(begin)
	if is.textual {
		b.Queue(formatsSQL)
	}
	if sql != "" {
		b.Queue(sql)
	}
}

// query runs one statement and passes its rows to collect. It preserves the format settings of a caller's transaction.
// On a pool, the statement must be read-only.
func query(ctx context.Context, q Querier, sql string, args []any, collect func(rows pgx.Rows) error) error {
	switch q := q.(type) {
	case *pgxpool.Pool:
		return onConn(ctx, q, func(conn *pgx.Conn) error {
			if traitsOf(conn).textual {
				return runPipeline(ctx, conn, beginReadSQL, prelude{}, func(b *pgx.Batch) { b.Queue(sql, args...).Query(collect) })
			}
			return queryDirectly(ctx, conn, sql, args, collect)
		})
	case pgx.Tx:
		conn := q.Conn()
		if conn == nil { // a custom implementation
			break
		}
		if err := checkEncoding(conn); err != nil {
			return err
		}
		if traitsOf(conn).textual {
			return queryKeepingFormats(ctx, q, sql, args, collect)
		}
	}
	return queryDirectly(ctx, q, sql, args, collect)
}

// collect runs a query and scans each row into a T.
func collect[T any](ctx context.Context, q Querier, sql string, args []any, scan pgx.RowToFunc[T]) (out []T, err error) {
	err = query(ctx, q, sql, args, func(rows pgx.Rows) (err error) {
		out, err = pgx.CollectRows(rows, scan)
		return err
	})
	return out, err
}

func queryDirectly(ctx context.Context, q Querier, sql string, args []any, collect func(rows pgx.Rows) error) error {
	rows, err := q.Query(ctx, sql, args...)
	if err != nil {
		return err
	}
	return collect(rows)
}

func queryKeepingFormats(ctx context.Context, q pgx.Tx, sql string, args []any, collect func(rows pgx.Rows) error) error {
	b := &pgx.Batch{}
	b.Queue(keepFormatsSQL)
	b.Queue(formatsSQL)
	b.Queue(sql, args...).Query(collect)
	b.Queue(restoreFormatsSQL)
	return q.SendBatch(ctx, b).Close()
}
