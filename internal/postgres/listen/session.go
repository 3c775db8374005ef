package listen

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// closeTimeout limits the time to close a connection cleanly.
const closeTimeout = time.Second

// runSession listens on one connection until it fails or ctx ends.
func (l *Listener) runSession(ctx context.Context) error {
	conn, err := l.connect(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)

	for _, wake := range l.wake {
		wake.Trigger() // earlier notifications were missed
	}
	for _, p := range l.cfg.Peers {
		p.wake.Trigger()
	}

	if err := l.selfTest(ctx, conn); err != nil {
		if errors.Is(err, errSelfTest) {
			// A dead connection is silent too, but must be replaced promptly.
			if pingErr := l.ping(ctx, conn); pingErr != nil {
				return pingErr
			}
		}
		return err
	}

	// The self-test has passed, so this session is direct and not pooled.
	for _, p := range l.cfg.Peers {
		p.setListening(true)
		defer p.setListening(false)
	}
	l.markListening()

	setupCtx, cancel := context.WithTimeout(ctx, l.cfg.Times.Connect)
	defer cancel()

	if l.cfg.Settled != nil {
		onEnd := l.cfg.Settled(setupCtx, conn)
		defer onEnd()
	}
	store.StayIdle(setupCtx, conn)

	return l.receiveLoop(ctx, conn)
}

// receiveLoop handles notifications until the connection fails, the loops need it, or ctx ends.
func (l *Listener) receiveLoop(ctx context.Context, conn *pgx.Conn) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	wg.Go(func() { l.yieldWhenNeeded(ctx, cancel) })

	for {
		if err := l.receiveThenPing(ctx, conn); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
}

// yieldWhenNeeded ends the session when the loops need its connection.
func (l *Listener) yieldWhenNeeded(ctx context.Context, cancel context.CancelCauseFunc) {
	for {
		timing.Sleep(ctx, l.cfg.Times.Needed)
		if ctx.Err() != nil {
			return
		}

		if l.cfg.Needed != nil && l.cfg.Needed() {
			cancel(errNeeded)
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
	events = events || slices.ContainsFunc(l.cfg.Peers, func(p *Peer) bool { return p.kind == store.KindEvents })
	if err := l.cfg.Store.Listen(ctx, conn, events); err != nil {
		closeConn(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// closeConn closes a connection. It first tries UNLISTEN, because a pooler's server connection would otherwise keep
// listening for its next client. That works only if the pooler picks the same connection.
func closeConn(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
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
	testKind := "test " + rand.Text()
	waitCtx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel(nil)

	wg.Go(func() {
		// The notification can arrive before Send returns. Cancelling Send then would close a healthy pooled connection.
		if err := l.cfg.Send(ctx, testKind); err != nil {
			cancel(err)
			return
		}
		timing.Sleep(waitCtx, l.cfg.Times.Timeout)
		cancel(errSelfTest)
	})

	for {
		kind, err := l.receive(waitCtx, conn)
		if err != nil {
			return cmp.Or(context.Cause(waitCtx), err)
		}

		if kind == testKind {
			return nil
		}
		if waitCtx.Err() != nil {
			return context.Cause(waitCtx)
		}
	}
}

// receiveThenPing handles notifications for one interval, and then pings because a connection can fail silently.
func (l *Listener) receiveThenPing(ctx context.Context, conn *pgx.Conn) error {
	intervalCtx, cancel := context.WithTimeout(ctx, l.cfg.Times.Check)
	defer cancel()

	for {
		if _, err := l.receive(intervalCtx, conn); err != nil {
			intervalOver := ctx.Err() == nil && !conn.IsClosed() && pgconn.Timeout(err)
			if intervalOver {
				return l.ping(ctx, conn)
			}
			return err
		}
	}
}

func (l *Listener) ping(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Times.Timeout)
	defer cancel()

	if l.cfg.Obsolete != nil && l.cfg.Obsolete(ctx, conn) {
		return errObsolete
	}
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
	for _, p := range l.cfg.Peers {
		p.hear(kind)
	}
	return kind, nil
}
