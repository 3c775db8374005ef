package relay

import (
	"cmp"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Silent endpoints keep their slots and memory until the timeout, and a relay cannot tell in advance which are silent. Suppose that
// 2,000 of them each have a delivery of 250 kB:
//
//  1. The lanes take the shared part of the relay in turn, in the order in which they fell due.
//  2. The rest is the reserve. Every reserveWindow, it grants only as much as it can keep granting until the first sends time out.
//     A send that ends returns its grant at once.
//  3. The reserve serves lanes in the same order, so a delivery from just before the 2,000 waits for at most one window.
//  4. A send that outlasts its window makes every lane that was waiting with it suspect. The reserve serves those last, and the newest
//     first. A delivery from just after the 2,000 therefore waits for at most two windows.
//
// A delivery in their midst looks like one of them. It can wait for its turn, unless only its endpoint has been responding.
//
// Endpoints that have been responding have a grant of their own, so they do not wait for the others' window. Small bodies need only
// a slot, because the slots bound their memory.

const (
	reserveWindow = 400 * time.Millisecond

	// Each grant lasts for 80 windows, or 32 s, if all of its sends hang. A grant's last body may exceed grantBytes,
	// and have 256 KiB.
	grantsInReserve = 80
	grantBytes      = 128 << 10
	reservedBytes   = 2 * grantsInReserve * (256 << 10)

	// maxClaimBytes keeps a claim short, because the next endpoint waits for it.
	maxClaimBytes = 8 << 20

	// A claim that uses the reserve examines and sorts all lanes. A pause afterwards limits the CPU time for that.
	grantPausePerLane = 5 * time.Microsecond
)

// reservedSlots is 0 for a relay that is too small to keep a reserve for long.
func reservedSlots(concurrency int) int {
	if concurrency < 4*grantsInReserve {
		return 0
	}
	return concurrency / 4
}

// smallBody is the size up to which bodies take at most a quarter of the memory, even in all slots.
func smallBody(concurrency int) int { return maxBodyBytes / 4 / concurrency }

// A grantKind says which grant of the reserve a delivery uses.
type grantKind uint8

const (
	noGrant         grantKind = iota
	responsiveGrant           // the endpoint's last send ended quickly
	otherGrant
	grantKinds
)

// A budget is what a claim may still take.
type budget struct {
	slots int
	bytes int // for large bodies
}

// A candidate is a lane whose endpoint has room.
type candidate struct {
	lane       *lane
	part       store.DeliveryLane
	large      int // the size of its largest known body, or 0 if that is small
	responsive bool
	silent     bool // its last send failed slowly
	suspect    bool // it was waiting when its grant last served a send that still hangs
}

func (c *candidate) grantKind() grantKind {
	if c.responsive {
		return responsiveGrant
	}
	return otherGrant
}

// A claimPlan divides a claim among lanes.
type claimPlan struct {
	parts  []store.DeliveryLane
	grants map[string]grantKind // of the endpoints that use the reserve
}

// share divides the shared part equally among the first candidates, and returns those that get nothing.
func (p *claimPlan) share(candidates []candidate, shared budget) (left []candidate) {
	var parts []store.DeliveryLane
	bytes := shared.bytes
	for _, c := range candidates {
		if len(parts) >= shared.slots || (c.large > 0 && bytes <= 0) {
			left = append(left, c)
			continue
		}

		bytes -= c.large
		c.part.Bytes = max(shared.bytes, 0)
		parts = append(parts, c.part)
	}

	for i, part := range parts {
		part.Limit = min(part.Limit, shared.slots/(len(parts)-i))
		shared.slots -= part.Limit
		p.add(part)
	}
	return left
}

// grant serves candidates from the reserve, with up to free slots in all.
func (p *claimPlan) grant(candidates []candidate, reserve reserve, free int) {
	p.grants = make(map[string]grantKind)
	for i, c := range candidates {
		candidates[i].suspect = !c.lane.openedAt.After(reserve.hungAt[c.grantKind()])
	}
	slices.SortFunc(candidates, reserveOrder)

	for _, c := range candidates {
		kind := c.grantKind()
		if kind == otherGrant {
			c.part.Limit = min(c.part.Limit, 1-c.part.Held)
		}

		// A lane with a backlog leaves half of the grant to the next.
		grant := &reserve.grants[kind]
		c.part.Limit = min(c.part.Limit, (grant.slots+1)/2, free)
		if c.part.Limit <= 0 || (c.large > 0 && grant.bytes <= 0) {
			continue
		}

		c.part.Bytes = max(grant.bytes, 0)
		if c.large > 0 {
			grant.bytes = 0 // the claim would count a second lane's body first, and leave this one out
		}
		grant.slots -= c.part.Limit
		free -= c.part.Limit

		p.raiseByteLimits(c.large)
		p.add(c.part)
		p.grants[c.part.Endpoint] = kind
	}
}

// raiseByteLimits makes room for a granted body. The claim counts it first, and would otherwise leave out one of the planned lanes.
func (p *claimPlan) raiseByteLimits(bytes int) {
	for i := range p.parts {
		if p.parts[i].Bytes > 0 {
			p.parts[i].Bytes += bytes
		}
	}
}

// reserveOrder puts silent endpoints last, busy ones before those, and suspect ones before those.
func reserveOrder(a, b candidate) int {
	byDueTime := a.lane.Due.Compare(b.lane.Due)
	if a.suspect {
		byDueTime = -byDueTime
	}
	return cmp.Or(falseFirst(a.silent, b.silent), cmp.Compare(a.part.Held, b.part.Held), falseFirst(a.suspect, b.suspect), byDueTime)
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

func (p *claimPlan) add(part store.DeliveryLane) {
	part.Newest = min(part.Newest, part.Limit)
	p.parts = append(p.parts, part)
}

func (p *claimPlan) slots() int {
	n := 0
	for _, part := range p.parts {
		n += part.Limit
	}
	return n
}

// reserve is the state of the reserve before a claim.
type reserve struct {
	grants  [grantKinds]budget    // what the sends of the last reserveWindow have left
	growsAt time.Time             // when the first of those stops counting
	hungAt  [grantKinds]time.Time // each grant's latest claim that has outlasted its window, by the database's clock
}

func (f *inFlight) reserve(now time.Time) reserve {
	var r reserve
	whole := budget{slots: max(reservedSlots(f.size)/grantsInReserve, 1), bytes: grantBytes}
	r.grants[responsiveGrant] = whole
	r.grants[otherGrant] = whole

	for _, e := range f.pick(func(e *Event) bool { return e.grant != noGrant }) {
		end := e.arrivedAt.Add(reserveWindow)
		if !now.Before(end) {
			r.hungAt[e.grant] = later(r.hungAt[e.grant], e.ClaimedAt)
			continue
		}

		r.grants[e.grant].slots--
		if e.size > smallBody(f.size) {
			r.grants[e.grant].bytes -= e.size
		}
		if r.growsAt.IsZero() || end.Before(r.growsAt) {
			r.growsAt = end
		}
	}
	return r
}
