package listen

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// farewell limits the time to close a connection cleanly.
const farewell = time.Second

// session listens on one connection until it fails or ctx ends.
func (l *Listener) session(ctx context.Context) error {
	conn, err := l.connect(ctx)
	if err != nil {
		return err
	}
	defer hangUp(ctx, conn)

	for _, wake := range l.wake {
		wake.Trigger() // earlier notifications were missed
	}

	switch err := l.selfTest(ctx, conn); {
	case errors.Is(err, errSelfTest): // a dead connection is silent too, but must be replaced promptly
		return cmp.Or(l.ping(ctx, conn), err)
	case err != nil:
		return err
	}

	l.markListening() // a direct session, not a pooled one
	setup, cancel := context.WithTimeout(ctx, l.cfg.Times.Connect)
	defer cancel()

	if l.cfg.Settled != nil {
		defer l.cfg.Settled(setup, conn)()
	}

	store.StayIdle(setup, conn)
	ctx, end := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil)

	watching.Go(func() { l.yield(ctx, end) })
	for {
		if err := l.next(ctx, conn); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
}

// yield ends the session when the loops need its connection.
func (l *Listener) yield(ctx context.Context, end context.CancelCauseFunc) {
	for {
		timing.Sleep(ctx, l.cfg.Times.Needed)
		switch {
		case ctx.Err() != nil:
			return
		case l.cfg.Needed != nil && l.cfg.Needed():
			end(errNeeded)
			return
		}
	}
}

func (l *Listener) connect(ctx context.Context) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Times.Connect)
	defer cancel()

	conn, err := l.cfg.Connect(ctx)
	if err != nil {
		return nil, err
	}

	_, events := l.wake[store.KindEvents]
	if err := l.cfg.Store.Listen(ctx, conn, events); err != nil {
		hangUp(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// hangUp closes a connection. It first tries UNLISTEN, because a pooler's server connection would otherwise keep
// listening for its next client. That works only if the pooler picks the same connection.
func hangUp(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewell)
	defer cancel()

	if !conn.IsClosed() {
		_ = store.Unlisten(ctx, conn)
	}

	_ = conn.Close(ctx)
	select {
	case <-conn.PgConn().CleanupDone():
	case <-ctx.Done():
	}
}

// selfTest waits for a notification from another connection. conn must be idle, because a pooled connection can receive
// notifications during a query. This NOTIFY uses the only transaction ID that an idle worker consumes.
func (l *Listener) selfTest(ctx context.Context, conn *pgx.Conn) error {
	test := "test " + rand.Text()
	waiting, end := context.WithCancelCause(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer end(nil)

	sending.Go(func() {
		// The notification can arrive before Send returns. Cancelling Send then would close a healthy pooled connection.
		if err := l.cfg.Send(ctx, test); err != nil {
			end(err)
			return
		}
		timing.Sleep(waiting, l.cfg.Times.Timeout)
		end(errSelfTest)
	})

	for {
		kind, err := l.receive(waiting, conn)
		switch {
		case kind == test:
			return nil
		case waiting.Err() != nil:
			return context.Cause(waiting)
		case err != nil:
			return err
		}
	}
}

// next handles notifications for one interval, and then pings because a connection can fail silently.
func (l *Listener) next(ctx context.Context, conn *pgx.Conn) error {
	interval, cancel := context.WithTimeout(ctx, l.cfg.Times.Check)
	defer cancel()

	for {
		_, err := l.receive(interval, conn)
		switch {
		case err == nil:
		case ctx.Err() != nil, conn.IsClosed(), !pgconn.Timeout(err):
			return err
		default:
			return l.ping(ctx, conn)
		}
	}
}

func (l *Listener) ping(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Times.Timeout)
	defer cancel()
	if l.cfg.Ping != nil {
		return l.cfg.Ping(ctx, conn)
	}
	return conn.Ping(ctx)
}

// receive waits for one notification and wakes the matching loop.
func (l *Listener) receive(ctx context.Context, conn *pgx.Conn) (kind string, err error) {
	notification, err := conn.WaitForNotification(ctx)
	if err != nil {
		return "", err
	}

	kind, ours := l.cfg.Store.NotifiedKind(notification.Payload)
	if !ours {
		return "", nil
	}

	if wake := l.wake[kind]; wake != nil {
		wake.Trigger()
	}
	return kind, nil
}
