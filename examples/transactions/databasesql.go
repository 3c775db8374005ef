package main

import (
	"context"
	"database/sql"

	"github.com/notifyq/notifyq"
)

func placeWithSQL(ctx context.Context, db *sql.DB, client *notifyq.Client, order Order) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	if _, err := tx.ExecContext(ctx, `insert into orders (id, email) values ($1, $2)`, order.ID, order.Email); err != nil {
		return err
	}
	if _, err := client.ScheduleSQLTx(ctx, tx, confirmation(order)); err != nil {
		return err
	}

	return tx.Commit()
}
