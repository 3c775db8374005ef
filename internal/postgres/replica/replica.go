// Package replica sends reads to a hot standby, and to the primary where the standby can't answer. It knows how old an answer
// of the standby may be.
package replica

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// interval is how often both servers are asked how far they are, while there are reads.
	interval = time.Second
	// lookTimeout bounds that. A standby that is silent for so long, and answers no read either, is away.
	lookTimeout = 3 * time.Second
	// writtenTimeout is the primary's part of it.
	writtenTimeout = time.Second
	// idle is how long after the last look the next read waits for a new one: what the last one told is then of no use.
	idle = 2 * interval
	// idleWait bounds this wait.
	idleWait = 100 * time.Millisecond
	// firstPause and lastPause are between questions to a standby that is a little behind.
	firstPause, lastPause = 5 * time.Millisecond, 20 * time.Millisecond
	// maxBehind is how far a standby may be behind a primary that answers. One whose replication broke would answer for ever.
	maxBehind = time.Minute
)

// Server is who answers a read.
type Server struct {
	Pool    *pgxpool.Pool
	Standby bool
	// AsOf is a moment before which everything was committed that a standby shows; zero if nobody can tell.
	AsOf time.Time
}

// Reads knows a primary and its standby. It holds no connection.
type Reads struct {
	primary, standby *pgxpool.Pool
	log              *slog.Logger
	maxBehind        time.Duration

	mu       sync.Mutex
	bound    bound
	lookedAt time.Time
	looking  chan struct{} // closed when the look ends that runs
	away     bool          // the standby: reads go to the primary until a look finds it again
	answered int           // reads, by the standby
	told     bool          // that it is away
}

// New asks nothing yet. Without a standby, everything is the primary's.
func New(primary, standby *pgxpool.Pool, log *slog.Logger) *Reads {
	return &Reads{primary: primary, standby: standby, log: log, maxBehind: maxBehind}
}

// Do asks the standby, for limit at most, and then the primary if the standby fails, or if ask returns false: that it may not
// have everything yet. ask may be called up to three times. If only the standby can be reached it is asked whatever was known of it.
func (r *Reads) Do(ctx context.Context, limit time.Duration, ask func(ctx context.Context, s Server) (complete bool, err error)) error {
	primary := Server{Pool: r.primary}
	if r.standby == nil {
		_, err := ask(ctx, primary)
		return err
	}
	r.look(ctx)
	standby, away := r.server()
	if away {
		_, err := ask(ctx, primary)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if complete, failed := r.try(ctx, limit, standby, ask); failed == nil && complete {
			return nil
		}
		return err
	}
	complete, err := r.try(ctx, limit, standby, ask)
	if err == nil && complete || ctx.Err() != nil {
		return err
	}
	_, err = ask(ctx, primary)
	return err
}

// try asks the standby, and once more if what it replays was in the way.
func (r *Reads) try(
	ctx context.Context, limit time.Duration, standby Server, ask func(ctx context.Context, s Server) (bool, error),
) (complete bool, err error) {
	within, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if complete, err = ask(within, standby); store.MayRepeat(err) {
		complete, err = ask(within, standby)
	}
	if ctx.Err() == nil && !innocent(err) {
		r.heard(err)
	}
	return complete, err
}

// innocent tells an error that says nothing of the standby: a conflict, what was asked, or a read that took long, after which the
// next look knows more.
func innocent(err error) bool {
	return store.MayRepeat(err) || store.IsDataError(err) || store.TookTooLong(err) || errors.Is(err, context.DeadlineExceeded)
}

func (r *Reads) server() (standby Server, away bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Server{Pool: r.standby, Standby: true, AsOf: r.bound.asOf}, r.away
}

// heard takes in how a read ended.
func (r *Reads) heard(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.leave(reasonOf(err))
		return
	}
	r.answered++
	if r.told {
		r.told = false
		r.log.Info("reads.replica_back")
	}
}

// leave lets reads go to the primary. The lock is held.
func (r *Reads) leave(reason string) {
	r.away = true
	if !r.told {
		r.told = true
		r.log.Warn("reads.replica_away", "reason", reason)
	}
}

// look begins a look if one is due. A read that comes after a pause waits for it, but not for long.
func (r *Reads) look(ctx context.Context) {
	r.mu.Lock()
	since := time.Since(r.lookedAt)
	if r.looking == nil && since >= interval {
		r.looking = make(chan struct{})
		go r.run(context.WithoutCancel(ctx), r.looking)
	}
	looking := r.looking
	r.mu.Unlock()
	if looking == nil || since < idle {
		return
	}
	patience := time.NewTimer(idleWait)
	defer patience.Stop()
	select {
	case <-looking:
	case <-patience.C:
	case <-ctx.Done():
	}
}

func (r *Reads) run(ctx context.Context, done chan struct{}) {
	defer close(done)
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	r.mu.Lock()
	answered := r.answered
	r.mu.Unlock()
	err := r.compare(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.looking, r.lookedAt = nil, time.Now()
	switch {
	case err == nil:
		r.away = false
	case unfit(err) || r.answered == answered: // else it is there, and busy
		r.leave(reasonOf(err))
	}
}

// Why a server that answers is left alone while its primary does, too.
var (
	errNoStandby = errors.New("the server is not a standby") // it was promoted, so its data has diverged
	errBehind    = errors.New("the standby is more than a minute behind")
)

// compare asks both servers how far they are. Its error is the standby's.
func (r *Reads) compare(ctx context.Context) error {
	begun := time.Now()
	written := r.written(ctx)
	if written.Valid {
		r.learn(func(b *bound) { b.written(begun, written.Int64) })
	}
	for pause := firstPause; ; pause *= 2 {
		replayed, err := store.ReplayedBy(ctx, r.standby)
		switch {
		case err != nil:
			return err
		case !replayed.Standby && written.Valid:
			return errNoStandby
		}
		caughtUp, behind := !replayed.LSN.Valid, false
		r.learn(func(b *bound) {
			if replayed.LSN.Valid {
				caughtUp = b.replayed(replayed.LSN.Int64)
				behind = written.Valid && b.behind() > r.maxBehind
			}
			if replayed.Since > 0 && (b.asOf.IsZero() || !replayed.LSN.Valid) {
				b.asOf = time.Now().Add(-replayed.Since)
			}
		})
		switch {
		case caughtUp:
			return nil
		case pause > lastPause && behind:
			return errBehind
		case pause > lastPause:
			return nil
		}
		time.Sleep(pause) // what was written a moment ago is mostly on its way
	}
}

// written asks the primary, and leaves time for the standby. It is invalid if there is no primary.
func (r *Reads) written(ctx context.Context) pgtype.Int8 {
	ctx, cancel := context.WithTimeout(ctx, writtenTimeout)
	defer cancel()
	lsn, err := store.Written(ctx, r.primary)
	if err != nil {
		return pgtype.Int8{}
	}
	return lsn
}

func (r *Reads) learn(what func(b *bound)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	what(&r.bound)
}

func unfit(err error) bool { return errors.Is(err, errNoStandby) || errors.Is(err, errBehind) }

func reasonOf(err error) string {
	if unfit(err) {
		return err.Error()
	}
	return store.Describe(err)
}
