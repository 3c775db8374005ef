package dbpool

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
)

// askListener is how often a connection that hears nothing is asked whether it is there. Its host may have vanished without a word, and a
// failover is to be over within 10 s: an answer is waited for, too, and a farewell.
const askListener = 3 * time.Second

// Listen runs a listener on a connection like those of the pool until ctx ends, and fills in what cfg needs for that. wait
// returns when the listener has ended, or after a second if a hook of the pool's keeps it.
func Listen(ctx context.Context, own *pgxpool.Pool, cfg listen.Config) (l *listen.Listener, wait func()) {
	cfg.Connect, cfg.Needed, cfg.Random = connectLike(own), without(own), rand.Float64
	cfg.Times.Check = cmp.Or(cfg.Times.Check, askListener)
	l = listen.New(cfg)
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.Run(ctx)
	}()
	return l, func() { Within(time.Second, func() { <-done }) }
}

// notifyTimeout bounds a NOTIFY on one of the connections that leases and outcomes need.
const notifyTimeout = time.Second

// Notifier returns what tells other processes of a kind of work. background makes background calls, one at a time, so that a
// connection is always left to leases and outcomes.
func Notifier(
	background func(ctx context.Context, call func(ctx context.Context) error) error, queue *store.Store, own *pgxpool.Pool,
) func(ctx context.Context, kind string) error {
	return func(ctx context.Context, kind string) error {
		return background(ctx, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
			defer cancel()
			return queue.Notify(ctx, own, kind)
		})
	}
}

// without tells whether a pool has tried to connect since it was asked last, in vain, and has no connection. One that it got and lost again
// says that there are some to be had.
func without(pool *pgxpool.Pool) func() bool {
	var tried, lent int64
	return func() bool {
		s := pool.Stat()
		vain := s.NewConnsCount() > tried && s.AcquireCount() == lent
		tried, lent = s.NewConnsCount(), s.AcquireCount()
		return vain && s.AcquiredConns()+s.IdleConns() == 0
	}
}

// connectLike opens connections as the pool does, but beside it: a pool pings, counts and recycles its own. Its AfterConnect belongs to that: without it one could be somebody else,
// or nobody.
func connectLike(pool *pgxpool.Pool) func(ctx context.Context) (*pgx.Conn, error) {
	cfg := pool.Config()
	return func(ctx context.Context) (*pgx.Conn, error) {
		c := cfg.ConnConfig.Copy()
		if cfg.BeforeConnect != nil {
			if err := cfg.BeforeConnect(ctx, c); err != nil {
				return nil, err
			}
		}
		c.OnNotification = nil // or pgx would hand them there, and not to who waits
		// Waits end all the time. The pool's way of ending one may be to ask the server for it, on one more connection.
		c.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn()}
		}
		conn, err := pgx.ConnectConfig(ctx, c)
		if err != nil || cfg.AfterConnect == nil {
			return conn, err
		}
		if err := cfg.AfterConnect(ctx, conn); err != nil {
			_ = conn.Close(ctx)
			return nil, err
		}
		return conn, nil
	}
}
