package store

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// SQLTx is a caller's database/sql transaction. Its driver must report the types of columns.
type SQLTx interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// SQLTxError is a rule that an SQLTx breaks. Nothing was written.
type SQLTxError string

func (e SQLTxError) Error() string { return string(e) }

const (
	errNoTransaction SQLTxError = "must be an open transaction"
	errDriver        SQLTxError = "must use the pgx (github.com/jackc/pgx/v5/stdlib) or lib/pq driver: " +
		"this one reports no column types, like Bun's pgdriver"
)

// InSQLTx runs do in a caller's transaction, reusing the pgx statements and row scanners. Values are passed as text, as
// in pgx's simple protocol, because every driver supports that.
func InSQLTx(ctx context.Context, tx SQLTx, do func(q Querier) error) error {
	q := &sqlQuerier{tx: tx, types: pgtype.NewMap()}
	err := do(q)
	if !q.mustRestoreFormats {
		return err
	}

	// The caller may go on using the transaction, even after an error.
	_, restoreErr := q.run(ctx, restoreFormatsSQL)
	return cmp.Or(err, restoreErr)
}

type sqlQuerier struct {
	tx                 SQLTx
	types              *pgtype.Map
	sessionChecked     bool
	mustRestoreFormats bool // format settings need to be restored
}

// sessionSQL reads the session settings that pgx would track, and sets a transaction-local marker.
const sessionSQL = `
select current_setting('server_encoding'), current_setting('client_encoding'),
       current_setting('datestyle') like 'ISO%' and current_setting('bytea_output') = 'hex' and current_setting('array_nulls') = 'on',
       set_config('notifyq.transaction', 'open', true)`

const markedSQL = `select coalesce(current_setting('notifyq.transaction', true), '') = 'open'`

// checkSession checks the session before the first statement.
func (q *sqlQuerier) checkSession(ctx context.Context) error {
	if q.sessionChecked {
		return nil
	}

	var server, client string
	var formatsFit bool
	if err := q.readRow(ctx, sessionSQL, &server, &client, &formatsFit, nil); err != nil {
		return err
	}
	if err := requireUTF8(server, client); err != nil {
		return err
	}

	// Without a Rollback method, it is a pool or a connection that may be in a transaction.
	if _, isTx := q.tx.(interface{ Rollback() error }); !isTx {
		var marked bool
		if err := q.readRow(ctx, markedSQL, &marked); err != nil {
			return err
		}
		if !marked {
			return errNoTransaction
		}
	}

	if !formatsFit {
		if _, err := q.run(ctx, keepFormatsSQL); err != nil {
			return err
		}
		q.mustRestoreFormats = true

		if _, err := q.run(ctx, formatsSQL); err != nil {
			return err
		}
	}

	q.sessionChecked = true
	return nil
}

func (q *sqlQuerier) Exec(ctx context.Context, text string, args ...any) (pgconn.CommandTag, error) {
	_, err := q.execute(ctx, text, args)
	return pgconn.CommandTag{}, err
}

func (q *sqlQuerier) Query(ctx context.Context, text string, args ...any) (pgx.Rows, error) {
	result, err := q.execute(ctx, text, args)
	if err != nil {
		return nil, err
	}
	return &bufferedRows{result: result}, nil
}

func (q *sqlQuerier) QueryRow(ctx context.Context, text string, args ...any) pgx.Row {
	result, err := q.execute(ctx, text, args)
	return firstRow{result: result, err: err}
}

func (q *sqlQuerier) execute(ctx context.Context, text string, args []any) (*bufferedResult, error) {
	if err := q.checkSession(ctx); err != nil {
		return nil, err
	}
	return q.run(ctx, text, args...)
}

func (q *sqlQuerier) readRow(ctx context.Context, text string, targets ...any) error {
	result, err := q.run(ctx, text)
	if err != nil {
		return err
	}
	return firstRow{result: result}.Scan(targets...)
}

// run executes a statement and buffers its rows, because some drivers allow only one active statement.
func (q *sqlQuerier) run(ctx context.Context, text string, args ...any) (*bufferedResult, error) {
	texts := make([]any, len(args))
	for i := range args {
		var err error
		texts[i], err = q.encodeArg(args[i])
		if err != nil {
			return nil, err
		}
	}

	query := func() (*sql.Rows, error) { return q.tx.QueryContext(ctx, text, texts...) }
	if wrapped, ok := q.tx.(preparer); ok && len(args) > 0 && !q.isStandardTx() {
		prepared, err := wrapped.PrepareContext(ctx, text)
		if err != nil {
			return nil, withCode(err)
		}
		defer prepared.Close()
		query = func() (*sql.Rows, error) { return prepared.QueryContext(ctx, texts...) }
	}

	rows, err := query()
	if err != nil {
		return nil, withCode(err)
	}
	defer rows.Close()

	result, err := q.readAll(rows)
	if err != nil {
		return nil, withCode(err)
	}
	if err := rows.Err(); err != nil {
		return nil, withCode(err)
	}
	return result, nil
}

// encodeArg encodes an argument in PostgreSQL's text format.
func (q *sqlQuerier) encodeArg(arg any) (any, error) {
	if raw, ok := arg.([]byte); ok { // lib/pq would treat the encoded text as raw bytes
		return raw, nil
	}

	text, err := q.types.Encode(0, pgtype.TextFormatCode, arg, []byte{})
	if err != nil {
		return nil, err
	}
	if text == nil {
		return nil, nil
	}

	return string(text), nil
}

// preparer is a library's transaction wrapper. bun interpolates its own placeholders and drops our arguments, but
// passes prepared statements to the driver unchanged.
type preparer interface {
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// isStandardTx reports whether the transaction is database/sql's own type, and not a library's wrapper.
func (q *sqlQuerier) isStandardTx() bool {
	switch q.tx.(type) {
	case *sql.Tx, *sql.Conn, *sql.DB:
		return true
	default:
		return false
	}
}

// withCode wraps another driver's error to expose its SQLSTATE like a pgx error. The original stays in the chain.
func withCode(err error) error {
	var known *pgconn.PgError
	var foreign interface{ SQLState() string }
	if errors.As(err, &known) || !errors.As(err, &foreign) {
		return err
	}
	return errors.Join(&pgconn.PgError{Severity: "ERROR", Code: foreign.SQLState()}, err)
}

// bufferedResult holds a statement's rows in PostgreSQL's text format.
type bufferedResult struct {
	types   *pgtype.Map
	columns []pgconn.FieldDescription
	rows    [][][]byte
}

func (q *sqlQuerier) readAll(rows *sql.Rows) (*bufferedResult, error) {
	types, err := rows.ColumnTypes()
	if err != nil {
		return nil, err
	}
	result := &bufferedResult{types: q.types, columns: q.describeColumns(types)}

	values := make([]any, len(types))
	targets := make([]any, len(types))
	for i := range values {
		targets[i] = &values[i]
	}

	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}

		row := make([][]byte, len(values))
		for i, value := range values {
			// A session's first query returns a Boolean, so this refuses a driver before any write.
			if _, isBool := value.(bool); isBool && result.columns[i].DataTypeOID == pgtype.TextOID {
				return nil, errDriver
			}

			row[i], err = q.encodeValue(value, result.columns[i].DataTypeOID)
			if err != nil {
				return nil, err
			}
		}
		result.rows = append(result.rows, row)
	}

	return result, nil
}

// describeColumns converts a driver's column types for pgx. An unknown type is read as text.
func (q *sqlQuerier) describeColumns(types []*sql.ColumnType) []pgconn.FieldDescription {
	fields := make([]pgconn.FieldDescription, len(types))
	for i, column := range types {
		fields[i] = pgconn.FieldDescription{
			Name:        column.Name(),
			DataTypeOID: pgtype.TextOID,
			Format:      pgtype.TextFormatCode,
		}

		typeName := strings.ToLower(column.DatabaseTypeName())
		if known, ok := q.types.TypeForName(typeName); ok {
			fields[i].DataTypeOID = known.OID
		}
	}
	return fields
}

// encodeValue converts a driver's value back to the text format.
func (q *sqlQuerier) encodeValue(value any, oid uint32) ([]byte, error) {
	switch value := value.(type) {
	case nil:
		return nil, nil
	case string:
		return []byte(value), nil
	case []byte:
		if oid == pgtype.ByteaOID {
			return append([]byte(`\x`), hex.EncodeToString(value)...), nil
		}
		return value, nil
	default: // a number, a bool or a time
		return q.types.Encode(0, pgtype.TextFormatCode, value, []byte{})
	}
}

// bufferedRows lets pgx collect the rows of a bufferedResult.
type bufferedRows struct {
	pgx.Rows // nil; supplies the unused methods
	result   *bufferedResult
	next     int
}

func (r *bufferedRows) Close()                                       {}
func (r *bufferedRows) Err() error                                   { return nil }
func (r *bufferedRows) CommandTag() pgconn.CommandTag                { return pgconn.CommandTag{} }
func (r *bufferedRows) FieldDescriptions() []pgconn.FieldDescription { return r.result.columns }

func (r *bufferedRows) Next() bool {
	r.next++
	return r.next <= len(r.result.rows)
}

func (r *bufferedRows) RawValues() [][]byte { return r.result.rows[r.next-1] }

func (r *bufferedRows) Scan(targets ...any) error { return r.result.scan(r.next-1, targets) }

func (t *bufferedResult) scan(row int, targets []any) error {
	return pgx.ScanRow(t.types, t.columns, t.rows[row], targets...)
}

// firstRow is the result of QueryRow.
type firstRow struct {
	result *bufferedResult
	err    error
}

func (r firstRow) Scan(targets ...any) error {
	if r.err != nil {
		return r.err
	}
	if len(r.result.rows) == 0 {
		return pgx.ErrNoRows
	}
	return r.result.scan(0, targets)
}
