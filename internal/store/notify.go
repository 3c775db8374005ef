package store

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// All schemas share these NOTIFY channels, because a schema name alone can fill the 63-byte limit. Events have a
// separate channel, because every outcome produces one and many workers run no relay.
const (
	notifyChannel = "notifyq"
	eventsChannel = "notifyq_events"
)

// Kinds of work announced by NOTIFY.
const (
	KindJobs     = "jobs"
	KindEvents   = "events"
	KindRedrives = "redrives"
)

// A notifying transaction holds a server-wide lock while it commits. If it does nothing else, the commit waits for
// neither the disk nor a standby.
const notifySQL = `select pg_notify($1, $2)`

const notifyManySQL = `select pg_notify($1, p.payload) from unnest(string_to_array($2, chr(10))) as p(payload)`

const notifyTxSQL = `select pg_notify($1, $2), pg_notify($3, $4)`

const (
	listenSQL           = `listen ` + notifyChannel
	listenWithEventsSQL = listenSQL + `; listen ` + eventsChannel
	stayIdleSQL         = listenSQL + `; set idle_session_timeout = 0`
	unlistenSQL         = `unlisten ` + notifyChannel + `; unlisten ` + eventsChannel
)

// Notify announces a kind of work in a separate transaction. Listeners receive the markers directly before it.
//
// After a failover, every connection of the pool may turn out to be closed. Notify then tries the next one, because a
// repeated notification is harmless and a lost one delays the work until the next poll.
func (s *Store) Notify(ctx context.Context, pool *pgxpool.Pool, kind string, markers ...string) error {
	channel := notifyChannel
	if strings.HasPrefix(kind, KindEvents) { // relays' reports begin with it too
		channel = eventsChannel
	}

	sql := notifySQL
	payload := s.notifyPayload(kind)
	for _, marker := range markers {
		sql = notifyManySQL
		payload = s.notifyPayload(marker) + "\n" + payload
	}

	for retriesLeft := pool.Stat().TotalConns(); ; retriesLeft-- {
		err := onConn(ctx, pool, func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, sql, channel, payload)
			return err
		})

		mayRetry := isConnectionLost(err) && retriesLeft > 0 && ctx.Err() == nil
		if !mayRetry {
			return err
		}
	}
}

// NotifyTx announces all kinds of work when the caller's transaction commits.
func (s *Store) NotifyTx(ctx context.Context, tx Querier) error {
	_, err := tx.Exec(ctx, notifyTxSQL, notifyChannel, s.notifyPayload(KindJobs), eventsChannel, s.notifyPayload(KindEvents))
	return err
}

func (s *Store) notifyPayload(kind string) string { return s.schema + " " + kind }

// NotifiedKind parses an untrusted payload. ours reports whether it refers to this schema.
func (s *Store) NotifiedKind(payload string) (kind string, ours bool) {
	return strings.CutPrefix(payload, s.schema+" ")
}

// Listen subscribes conn to job notifications, and optionally to event notifications. It needs no transaction ID or
// privilege.
func (s *Store) Listen(ctx context.Context, conn *pgx.Conn, events bool) error {
	sql := listenSQL
	if events {
		sql = listenWithEventsSQL
	}
	_, err := conn.Exec(ctx, sql)
	return err
}

// StayIdle exempts a listening session from the role's idle timeout. If that fails, the listener reconnects after each
// timeout. The SQL starts like Listen's, so that pg_stat_activity shows the session's purpose.
func StayIdle(ctx context.Context, conn *pgx.Conn) {
	_, _ = conn.Exec(ctx, stayIdleSQL, pgx.QueryExecModeSimpleProtocol)
}

// Unlisten undoes Listen.
func Unlisten(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, unlistenSQL)
	return err
}
