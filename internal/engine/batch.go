package engine

import "time"

// bounds are how small and how large the batch may be.
type bounds struct{ least, most int }

const (
	// heldWindows is how much a channel may hold beside the least: what it delivers in so many windows. While that is worked off, the next claim
	// comes and outcomes are written; and an urgent job waits no longer than that for room.
	heldWindows = 2
	// shrinkAfter keeps it so while deliveries end in bursts.
	shrinkAfter = time.Second
)

// held is how many jobs a channel may hold beside the least.
type held struct {
	jobs   int
	needed time.Time // when it last held so many for a reason
}

func (h *held) follow(jobs int, now time.Time) {
	switch {
	case jobs <= h.jobs && jobs >= h.jobs/2:
		h.needed = now
	case jobs > h.jobs || now.Sub(h.needed) >= shrinkAfter:
		h.jobs, h.needed = jobs, now
	}
}

// fitBatch lets the batch follow the pace, so that nobody has to know how long deliveries take. Each channel follows its own: a slow one
// would keep from other workers what a fast one has room for. The board's lock is held.
func (b *board) fitBatch(now time.Time) {
	if b.bounds.most <= b.bounds.least {
		return
	}
	b.batch = b.bounds.least
	for _, l := range b.lanes {
		l.held.follow(heldWindows*l.deliveries.perWindow(now), now)
		b.batch = min(b.batch+l.held.jobs, b.bounds.most)
	}
	for _, l := range b.lanes {
		l.share.claimMost = min(b.bounds.least+l.held.jobs, b.batch)
	}
}
