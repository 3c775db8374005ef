package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ConsoleSeals holds the statements for one schema's console cookie secret.
type ConsoleSeals struct{ read, make string }

// NewConsoleSeals renders the statements. The schema name must satisfy schema.ValidName.
func NewConsoleSeals(name string) *ConsoleSeals {
	q := newExpander(name, Guards{}).Replace
	return &ConsoleSeals{read: q(readSealSQL), make: q(makeSealSQL)}
}

// The ID is constant, so processes that create the first secret concurrently conflict and only one wins.
const (
	readSealSQL = `select s.secret from @console_seals s where s.id = '00000000-0000-0000-0000-000000000000'`
	makeSealSQL = `insert into @console_seals (id, secret) values ('00000000-0000-0000-0000-000000000000', $1) on conflict (id) do nothing`
)

// Secret returns the secret shared by all processes, storing offered if none exists.
func (s *ConsoleSeals) Secret(ctx context.Context, pool *pgxpool.Pool, offered []byte) (secret []byte, err error) {
	read := func(b *pgx.Batch) {
		b.Queue(s.read).Query(func(rows pgx.Rows) error {
			found, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
			if len(found) > 0 {
				secret = found[0]
			}
			return err
		})
	}
	if err = pipeline(ctx, pool, beginReadSQL, prelude{}, read); err != nil || secret != nil {
		return secret, err
	}
	err = pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) {
		b.Queue(s.make, offered)
		read(b)
	})
	return secret, err
}
