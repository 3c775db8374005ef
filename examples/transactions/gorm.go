package main

import (
	"context"
	"database/sql"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/notifyq/notifyq"
)

func placeWithGORM(ctx context.Context, db *sql.DB, client *notifyq.Client, order Order) error {
	orm, err := gorm.Open(postgres.New(postgres.Config{Conn: db}))
	if err != nil {
		return err
	}

	return orm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&order).Error; err != nil {
			return err
		}
		_, err := client.ScheduleSQLTx(ctx, tx.Statement.ConnPool, confirmation(order))
		return err
	})
}
