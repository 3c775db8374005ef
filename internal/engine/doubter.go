package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// doubter speaks with the other workers about providers in doubt, through one row a channel. While there is none it sleeps.
type doubter struct {
	e      *Engine
	signal chan struct{}
}

func newDoubter(e *Engine) *doubter { return &doubter{e: e, signal: make(chan struct{}, 1)} }

// lookEvery is how often it looks while a provider is in doubt.
const lookEvery = time.Second

// wake has it look now.
func (d *doubter) wake() {
	select {
	case d.signal <- struct{}{}:
	default:
	}
}

func (d *doubter) loop(ctx context.Context) {
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.signal:
		case <-again.C:
		}
		if d.round(ctx) {
			again.Reset(timing.Jitter(lookEvery, d.e.cfg.Random()))
		}
	}
}

// round does every errand, and tells whether there was one.
func (d *doubter) round(ctx context.Context) (again bool) {
	for _, l := range d.e.board.errands(time.Now()) {
		again = true
		if err := d.consult(ctx, l); err != nil && ctx.Err() == nil {
			d.e.log.Warn("provider.doubt_failed", "channel", l.Channel, "error", store.Describe(err))
		}
	}
	return again
}

func (d *doubter) consult(ctx context.Context, l *lane) error {
	return d.e.BackgroundCall(ctx, func(ctx context.Context) error {
		ctx, cancel := d.e.call(ctx)
		defer cancel()
		ask, ok := d.e.board.errand(l, time.Now())
		if !ok {
			return nil
		}
		if ask.end {
			return d.tellEnd(ctx, l)
		}
		known, err := d.ask(ctx, l, ask)
		if err != nil {
			return err
		}
		next, waiting := d.e.board.heard(l, known, time.Now())
		d.e.cfg.Doubted()
		switch next {
		case objected:
			return d.tellEnd(ctx, l)
		case stopped:
			d.e.log.Warn("provider.stopped", "channel", l.Channel)
			d.e.handBack(waiting, "provider in doubt")
		case tryIt:
			return d.takeTurn(ctx, l, known)
		case nothing:
			d.e.board.nudge() // it may be over
		}
		return nil
	})
}

func (d *doubter) ask(ctx context.Context, l *lane, ask errand) (store.Doubt, error) {
	if ask.raise {
		first := l.doubts.pauses.After(0, d.e.cfg.Random())
		return d.e.cfg.Store.RaiseDoubt(ctx, d.e.cfg.Pool, l.Channel, ask.failingFor, first)
	}
	return d.e.cfg.Store.Doubt(ctx, d.e.cfg.Pool, l.Channel)
}

func (d *doubter) tellEnd(ctx context.Context, l *lane) error {
	err := d.e.cfg.Store.EndDoubt(ctx, d.e.cfg.Pool, l.Channel)
	if err == nil {
		d.e.board.toldEnd(l)
	}
	return err
}

func (d *doubter) takeTurn(ctx context.Context, l *lane, known store.Doubt) error {
	next := l.doubts.pauses.After(known.Probes+1, d.e.cfg.Random())
	mine, err := d.e.cfg.Store.TakeProbe(ctx, d.e.cfg.Pool, l.Channel, d.e.cfg.ID, next)
	if mine {
		d.e.board.takeTurn(l, time.Now())
	}
	return err
}

// errands are the lanes about which the database is to be told or asked something.
func (b *board) errands(now time.Time) (lanes []*lane) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.lanes {
		if d := &l.doubts; d.probe && !l.hasUnstarted() && now.Sub(d.turnAt) > unusedTurn {
			d.probe = false // there was nothing due
		}
		if _, ok := l.doubts.errand(now); ok {
			lanes = append(lanes, l)
		}
	}
	return lanes
}

func (b *board) errand(l *lane, now time.Time) (errand, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return l.doubts.errand(now)
}

// heard takes in what the database says. If all workers stop, it returns what waits here, to be handed back.
func (b *board) heard(l *lane, k store.Doubt, now time.Time) (next step, waiting []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch next = l.doubts.heard(k, now, l.active); {
	case next == stopped:
		waiting = l.empty()
	case next == tryIt && (b.draining || b.stalled || l.abandoned >= l.abandonedLimit()):
		next = nothing // it could not use its turn
	}
	l.more = true
	return next, waiting
}

func (b *board) toldEnd(l *lane) {
	b.mu.Lock()
	l.doubts.end, l.more = false, true
	b.mu.Unlock()
	b.nudge()
}

func (b *board) takeTurn(l *lane, now time.Time) {
	b.mu.Lock()
	l.doubts.probe, l.doubts.turnAt = true, now
	l.more = true
	b.mu.Unlock()
	b.nudge()
}

// doubted notes which channels are in doubt for others, and tells whether any of them is news.
func (b *board) doubted(channels []string) (news bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, channel := range channels {
		if l := b.byChannel[channel]; l != nil && !l.doubts.asked && !l.doubts.shared {
			l.doubts.asked, news = true, true
		}
	}
	return news
}
