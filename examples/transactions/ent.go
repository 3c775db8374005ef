package main

import (
	"context"
	"database/sql"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"

	"github.com/notifyq/notifyq"
)

// placeWithEnt uses Ent's driver directly so that the example needs no generated code.
func placeWithEnt(ctx context.Context, db *sql.DB, client *notifyq.Client, order Order) error {
	tx, err := entsql.OpenDB(dialect.Postgres, db).Tx(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	insert, args := entsql.Dialect(dialect.Postgres).
		Insert("orders").
		Columns("id", "email").
		Values(order.ID, order.Email).
		Query()
	if err := tx.Exec(ctx, insert, args, nil); err != nil {
		return err
	}
	if _, err := client.ScheduleSQLTx(ctx, tx.(notifyq.SQLTx), confirmation(order)); err != nil {
		return err
	}

	return tx.Commit()
}
