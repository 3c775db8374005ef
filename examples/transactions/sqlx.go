package main

import (
	"context"
	"database/sql"

	"github.com/jmoiron/sqlx"

	"github.com/notifyq/notifyq"
)

func placeWithSqlx(ctx context.Context, db *sql.DB, client *notifyq.Client, order Order) error {
	tx, err := sqlx.NewDb(db, "pgx").BeginTxx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	if _, err := tx.NamedExecContext(ctx, `insert into orders (id, email) values (:id, :email)`, order); err != nil {
		return err
	}
	if _, err := client.ScheduleSQLTx(ctx, tx, confirmation(order)); err != nil {
		return err
	}

	return tx.Commit()
}
