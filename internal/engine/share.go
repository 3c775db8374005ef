package engine

import "slices"

// share holds a channel's minimum and maximum share of the worker. The minimum is reserved, so a provider that hangs
// blocks only its own channel. With less room than channels, nothing is reserved and they take turns.
type share struct {
	claimLeast, claimMost int // claimed jobs
	runLeast, runMost     int // concurrent deliveries
}

func newShare(cfg Config, lc LaneConfig) share {
	n := len(cfg.Lanes)
	s := share{claimMost: cfg.BatchSize, runMost: min(lc.Concurrency, cfg.Concurrency)}
	if cfg.BatchSize >= n {
		s.claimLeast = min(s.claimMost, max(1, cfg.BatchSize/(2*n)))
	}
	if cfg.Concurrency >= n {
		s.runLeast = 1
	}
	return s
}

// unusedShare is the unclaimed part of a lane's share of the batch.
func (l *lane) unusedShare() int { return max(0, l.share.claimLeast-l.claimed) }

// divide offers each lane that may have due jobs its own part of the batch. The rest is offered to the lanes with a
// backlog, or to all if none has one. use returns how much of an offer it took.
func (b *board) divide(use func(l *lane, limit int) int) {
	spare := b.batch - len(b.jobs) - b.promised
	var wanting, busy []*lane
	for _, l := range b.lanes {
		spare -= l.unusedShare()
		if l.stuck() || (!l.mayHaveDue() && len(l.sync.probes) == 0) {
			continue
		}
		if wanting = append(wanting, l); l.backlog > 0 || l.share.claimLeast == 0 {
			busy = append(busy, l)
		}
	}
	if len(busy) == 0 {
		busy = wanting
	}
	for _, l := range wanting {
		own := l.unusedShare()
		limit := own
		if i := slices.Index(busy, l); i >= 0 {
			limit += ceilDiv(max(spare, 0), len(busy)-i) // the lanes that started a job longest ago come first
		} else if own == 0 {
			limit = max(spare, 0) / len(wanting)
		}
		if limit = min(limit, l.share.claimMost-l.claimed); limit > 0 {
			spare -= max(0, use(l, limit)-own)
		}
	}
}
