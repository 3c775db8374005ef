package store

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ConsoleSessions stores the session state that all console processes share: the cookie secret and the sign-outs.
type ConsoleSessions struct {
	pool                          *pgxpool.Pool
	read, make, ended, end, prune string
}

// NewConsoleSessions renders the statements. The schema name must satisfy schema.ValidName.
func NewConsoleSessions(pool *pgxpool.Pool, name string) *ConsoleSessions {
	q := newExpander(name, Guards{}).Replace
	return &ConsoleSessions{
		pool: pool, read: q(readSealSQL), make: q(makeSealSQL), ended: q(sessionEndedSQL), end: q(endSessionSQL), prune: q(pruneSignoutsSQL),
	}
}

// The ID is constant, so processes that create the first secret concurrently conflict and only one wins.
const (
	readSealSQL = `select s.secret from @console_seals s where s.id = '00000000-0000-0000-0000-000000000000'`
	makeSealSQL = `insert into @console_seals (id, secret) values ('00000000-0000-0000-0000-000000000000', $1) on conflict (id) do nothing`
)

// Secret returns the secret shared by all processes, creating it if none exists.
func (s *ConsoleSessions) Secret(ctx context.Context) (secret []byte, err error) {
	read := func(b *pgx.Batch) {
		b.Queue(s.read).Query(func(rows pgx.Rows) error {
			found, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
			if len(found) > 0 {
				secret = found[0]
			}
			return err
		})
	}
	if err = pipeline(ctx, s.pool, beginReadSQL, prelude{}, read); err != nil || secret != nil {
		return secret, err
	}
	offered := make([]byte, 32)
	_, _ = rand.Read(offered) // never fails
	err = pipeline(ctx, s.pool, beginSQL, unpinned, func(b *pgx.Batch) {
		b.Queue(s.make, offered)
		read(b)
	})
	return secret, err
}

// Rows are kept for an extra day, because processes check a cookie's expiry against their own clocks.
const (
	sessionEndedSQL  = `select exists(select from @console_signouts s where s.session = $1)`
	endSessionSQL    = `insert into @console_signouts (session, expires_at) values ($1, $2) on conflict (session) do nothing`
	pruneSignoutsSQL = `delete from @console_signouts s where s.expires_at < statement_timestamp() - interval '1 day'`
)

// End records a sign-out. expires is the latest time at which a cookie of the session could be valid.
func (s *ConsoleSessions) End(ctx context.Context, session uuid.UUID, expires time.Time) error {
	return pipeline(ctx, s.pool, beginSQL, unpinned, func(b *pgx.Batch) {
		b.Queue(s.prune)
		b.Queue(s.end, pgUUID(session), optionalTime(expires))
	})
}

// Ended reports whether the session's user has signed out.
func (s *ConsoleSessions) Ended(ctx context.Context, session uuid.UUID) (ended bool, err error) {
	err = pinnedRead(ctx, s.pool, func(b *pgx.Batch) {
		b.Queue(s.ended, pgUUID(session)).QueryRow(func(row pgx.Row) error { return row.Scan(&ended) })
	})
	return ended, err
}
