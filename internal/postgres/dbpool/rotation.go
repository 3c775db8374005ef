package dbpool

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

const (
	// userCheckInterval limits how often a pool looks for changed credentials, or calls BeforeConnect after a denial.
	userCheckInterval = 2 * time.Second
	// userCheckWait limits how long a slow hook or login delays the pool's callers.
	userCheckWait = 250 * time.Millisecond
	// roleTimeout limits the query for a connection's role.
	roleTimeout = 3 * time.Second

	insufficientPrivilege = "42501"
	undefinedObject       = "42704" // also the error of current_user after DROP ROLE

	loginKey = "notifyq: login"
)

// FollowUser makes a pool replace the connections of a previous database user. Call it after store.MonitorPool, and never for an
// application's pool. Pools that copy cfg share its findings.
//
// For example, Vault issues the user bob and drops ann. Her sessions stay open, but the server denies their statements. After a
// denial, the pool asks BeforeConnect for the current user. It then closes ann's connections instead of handing them out, so no
// running statement is interrupted. If the hook still names ann and her role exists, a grant is missing, and nothing is closed.
//
// changed, if set, reports whether the credentials have changed since its last call. The pool then switches before any denial,
// provided that the new user can log in and use the named schema.
func FollowUser(cfg *pgxpool.Config, changed func() bool, schemaName string) {
	if cfg.BeforeConnect == nil {
		return
	}

	base := cfg.Copy()
	r := &rotation{cfg: base, changed: changed, schema: schemaName}

	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		if err := base.AfterConnect(ctx, conn); err != nil {
			return err
		}
		if loginOf(conn.PgConn()) == nil { // a copied hook may have added it
			r.add(conn)
		}
		return nil
	}

	cfg.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
		if err := base.BeforeConnect(ctx, conn); err != nil {
			return err
		}

		watchDenials(conn) // last, because the hook may replace the whole configuration
		return nil
	}

	// PrepareConn would be simpler, but a pool with that hook shares no statements; see HasAcquireHook.
	cfg.ShouldPing = func(ctx context.Context, p pgxpool.ShouldPingParams) bool {
		if l := loginOf(p.Conn.PgConn()); l.rotation == r && l.isObsolete(ctx, p.Conn) {
			_ = p.Conn.Close(ctx)
		}
		return p.Conn.IsClosed() || base.ShouldPing(ctx, p) // after a failed ping, pgx takes another connection
	}
}

func watchDenials(cfg *pgx.ConnConfig) {
	next := cfg.OnPgError
	cfg.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		denied := err.Code == insufficientPrivilege || err.Code == undefinedObject
		if l := loginOf(conn); l != nil && denied {
			l.rotation.noteDenial()
		}
		return next == nil || next(conn, err)
	}
}

// rotation tracks the database user of a pool.
type rotation struct {
	cfg     *pgxpool.Config
	changed func() bool
	schema  string // empty in an application's process
	varies  bool   // the hook names another user with each call; only the running check uses it

	mu        sync.Mutex
	denied    bool          // since the last check began
	checking  chan struct{} // closed when the running check ends; nil if there is none
	checkedAt time.Time
	finding   finding
	lastUser  string
}

// finding is the result of a check. It applies to the connections that were open at its time.
type finding struct {
	user string // the current one; empty if unknown
	at   time.Time
}

// login is the state of a connection. Only the connection's holder uses it.
type login struct {
	rotation *rotation
	user     string
	validAt  time.Time
}

func loginOf(conn *pgconn.PgConn) *login {
	l, _ := conn.CustomData()[loginKey].(*login)
	return l
}

func (r *rotation) add(conn *pgx.Conn) {
	l := &login{rotation: r, user: conn.Config().User, validAt: time.Now()}
	conn.PgConn().CustomData()[loginKey] = l

	r.mu.Lock()
	defer r.mu.Unlock()

	r.lastUser = l.user
}

func (r *rotation) noteDenial() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.denied = true
}

// isObsolete reports whether the connection's user was replaced or dropped. conn must be idle.
func (l *login) isObsolete(ctx context.Context, conn *pgx.Conn) bool {
	found := l.rotation.latest(ctx)
	if !found.at.After(l.validAt) {
		return false
	}
	if found.user != "" && found.user != l.user {
		return true
	}

	// The name proves nothing if the role was created again, or if each connection has its own.
	ctx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()

	if err := conn.PgConn().Exec(ctx, "select current_user").Close(); err != nil {
		return store.Code(err) == undefinedObject
	}

	l.validAt = found.at
	return false
}

// isObsoleteListener is isObsolete for a LISTEN connection. That works without privileges, so it is kept while logins fail.
func isObsoleteListener(ctx context.Context, conn *pgx.Conn) bool {
	l := loginOf(conn.PgConn())
	return l != nil && l.isObsolete(ctx, conn) && l.rotation.tryLogin(ctx) != ""
}

// latest starts a check if one is due, waits briefly for it, and returns the last finding.
func (r *rotation) latest(ctx context.Context) finding {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.isCheckDue() {
		go r.check(context.WithoutCancel(ctx), r.denied, r.lastUser)
		r.checking = make(chan struct{})
		r.checkedAt = time.Now()
		r.denied = false
	}

	if done := r.checking; done != nil {
		wait := userCheckWait - time.Since(r.checkedAt)

		r.mu.Unlock()
		select {
		case <-done:
		case <-time.After(wait):
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	return r.finding
}

func (r *rotation) isCheckDue() bool {
	if r.checking != nil {
		return false
	}
	if r.denied {
		return time.Since(r.finding.at) >= userCheckInterval
	}
	return r.changed != nil && time.Since(r.checkedAt) >= userCheckInterval
}

func (r *rotation) check(ctx context.Context, denied bool, lastUser string) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	found := finding{at: time.Now()}
	if denied {
		found.user = r.currentUser(ctx, lastUser)
	} else if r.changed() {
		found.user = r.tryLogin(ctx)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if denied || found.user != "" {
		r.finding = found
	}
	close(r.checking)
	r.checking = nil
}

// currentUser returns the user of all new connections, or "".
func (r *rotation) currentUser(ctx context.Context, lastUser string) string {
	if r.varies {
		return ""
	}

	user := r.askHook(ctx)
	if user == "" || user == lastUser {
		return user
	}

	// A hook that issues a user for each connection would turn a missing grant into endless replacements.
	if again := r.askHook(ctx); again != user {
		r.varies = again != ""
		return ""
	}
	return user
}

func (r *rotation) askHook(ctx context.Context) (user string) {
	cfg := r.cfg.ConnConfig.Copy()
	if err := r.cfg.BeforeConnect(ctx, cfg); err != nil {
		return "" // the pool's next login reports it
	}
	return cfg.User
}

// tryLogin returns the user of a new connection, or "".
func (r *rotation) tryLogin(ctx context.Context) (user string) {
	conn, err := connectLike(r.cfg)(ctx)
	if err != nil {
		return "" // the open connections may still work
	}
	defer conn.Close(ctx)

	if r.schema != "" {
		if _, err := schema.Check(ctx, conn, r.schema); err != nil {
			return "" // its grants may follow
		}
	}
	return conn.Config().User
}
