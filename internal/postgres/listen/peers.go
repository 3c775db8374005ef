package listen

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Loops that take the same work are peers. A wake-up needs only one of them. Take the workers A, B and C:
//
//  1. The first wake-up makes all three claim. Each then reports with a NOTIFY that it is ready: it has found all due work, and has
//     room for more. Notifications reach everybody in the same order, so all agree that A's was the first. A is on call.
//  2. Only A claims for the next wake-ups. B and C defer them, and drop those that A's next report has covered.
//  3. That report ends A's turn, and names B as the next on call. A broken loop therefore gets only its share of the work.
//  4. B's slots are taken, and it reports that it is full. C is now on call, and claims for what B has not covered. If C cannot
//     cover that either, there is a backlog, and everybody claims.
//  5. C freezes. After maxDeferral without a report, everybody forgets who was ready and claims, as in step 1.
//
// A loop in the producer's own process is woken directly. If it has room, the producer's NOTIFY begins with a marker. That tells
// the loop that it has already answered this wake-up. It is on call out of turn, until a wake-up arrives without its marker.
//
// The protocol assumes that:
//
//   - Listeners receive the same notifications in the same order. One that reconnects forgets what it has heard. Without LISTEN,
//     as behind a transaction pooler, a loop never offers, and nobody waits for it.
//   - Lists of ready peers may differ, because loops start and time out at different moments. Each report that ends a turn
//     corrects them; see follow.
//   - Clocks measure only durations, and a claim and its report usually take less than maxDeferral.
//   - Peers are trusted, and all loops keep polling. A lost report costs maxDeferral, and a false one costs a poll interval.

const (
	// maxDeferral is how long a wake-up waits for another loop.
	maxDeferral = 220 * time.Millisecond
	// reportAfter lets one report cover several wake-ups, because it wakes every listener. It is thus the length of a turn.
	// The rest of maxDeferral is a margin.
	reportAfter = 130 * time.Millisecond
	// reportEvery is the shortest gap before a loop says again that it has room.
	reportEvery = 70 * time.Millisecond
	// slowClaim is the duration from which a loop sends no marker, and ends its turn after one claim.
	slowClaim = 25 * time.Millisecond
	// backlogPause keeps a loop that left work behind from reporting after every claim.
	backlogPause = time.Second
	// A loop offers to be on call only this soon after a wake-up, so that an idle one sends nothing.
	offerWithin = 10 * time.Second
	// forgetPeersAfter is how long a loop keeps reporting without any sign of a peer.
	forgetPeersAfter = 10 * time.Minute
	// maxRemembered bounds the lists of ready peers and of recent reports.
	maxRemembered = 256
)

// Loop is the claimer of a worker or a relay. Its methods must not block, or call the Peer.
type Loop interface {
	// Wake makes it claim soon.
	Wake()
	// HasRoom reports whether it could start any new work as soon as an idle peer could.
	HasRoom() bool
}

// Peer decides which wake-ups its loop answers. The loop may call Claiming, Claimed and AnswersFor on a nil Peer.
type Peer struct {
	kind    string
	prefix  string // of the group's reports and markers
	id      string
	loop    Loop
	wake    *Throttle
	changed chan struct{} // capacity 1; wakes run

	mu        sync.Mutex
	listening bool
	timer     *time.Timer // calls checkDeadline
	timerFor  time.Time   // the deferred wake-up that the timer is set for

	// What the notifications have said.
	wakeUps         wakeUps
	wokenAt         time.Time
	afterMarker     bool        // the next wake-up has a marker
	marked          int         // if positive, the next wake-up repeats the local ones up to this number
	deferred        []time.Time // when the last wake-ups arrived, as far as they still wait for a peer
	ready           []string    // in the order of their turns
	outOfTurn       string      // on call in place of the first, because of its marker
	reports         []heardReport
	reported        int       // the wake-ups that any report has covered
	unreportedSince time.Time // about when the next one arrived
	passedOn        int       // the wake-ups that had arrived when a full peer last left some uncovered
	peerSeenAt      time.Time

	// What the loop has done.
	claiming   wakeUps   // those that preceded its current claim
	covered    wakeUps   // those for which it has found all work
	localSince time.Time // since when local wake-ups have waited without progress
	claimingAt time.Time // zero once that claim has ended
	claimTook  time.Duration
	owed       int // it was woken for this wake-up, and is stuck if it never covers it
	turnFrom   int // if positive, the first wake-up that it has answered in its turn
	hasRoom    bool
	foundAll   bool

	// What the peers were told.
	offered     bool // they count on the loop
	mustOffer   bool // they may have forgotten that
	reportsSent int
	sentAt      time.Time
	backlogAt   time.Time // when it last reported that it had left work behind
}

// wakeUps counts those from the listener, and those from this process.
type wakeUps struct{ heard, local int }

// report is a peer's message. Listeners begin to count wake-ups at different times, so it counts from an earlier report.
type report struct {
	sender  string
	number  int
	state   string
	since   string // the name of the earlier report
	covered int    // may be negative
	next    string // who is on call now, if the report ends a turn
}

const (
	reportFormat = "%s %d %s %s %d %s" // the last field is optional
	markerFormat = "mine %s %d"        // the loop, and its local wake-ups
)

// The states in a report.
const (
	stateReady   = "ready"
	stateOnCall  = "on-call"
	stateFull    = "full"
	stateBacklog = "backlog" // full, with due work for which no wake-up is waiting
)

func (r report) name() string { return fmt.Sprint(r.sender, "/", r.number) }

type heardReport struct {
	name    string
	wakeUps int // heard before it
}

// NewPeer returns the Peer of a loop. Loops are peers if kind and work are equal.
func NewPeer(kind, work string, loop Loop) *Peer {
	group := sha256.Sum256([]byte(work))
	return &Peer{
		kind:    kind,
		prefix:  fmt.Sprintf("%s %x ", kind, group[:8]),
		id:      rand.Text()[:12],
		loop:    loop,
		wake:    NewThrottle(loop.Wake),
		changed: make(chan struct{}, 1),
	}
}

// Wake wakes the loop for work of this process.
func (p *Peer) Wake() {
	p.mu.Lock()
	if p.covered.local == p.wakeUps.local {
		p.localSince = time.Now()
	}
	p.wakeUps.local++
	p.mu.Unlock()

	p.loop.Wake()
}

// Marker returns the notification to send before a wake-up, in the same transaction, or "". Wake must have been called for its work.
func (p *Peer) Marker() string {
	hasRoom := p.loop.HasRoom()

	p.mu.Lock()
	defer p.mu.Unlock()

	// A loop that is stuck must not go on call again.
	responsive := time.Since(p.localSince) < reportEvery || p.covered.local == p.wakeUps.local
	if !p.listening || !p.foundAll || !hasRoom || !responsive || (p.claimTook > slowClaim && p.hasPeers()) {
		return ""
	}
	return p.prefix + fmt.Sprintf(markerFormat, p.id, p.wakeUps.local)
}

// Claiming notes that the loop is about to look for all due work.
func (p *Peer) Claiming() {
	if p == nil {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.claiming = p.wakeUps
	p.claimingAt = time.Now()
}

// Claimed follows each of the loop's rounds. foundAll means that it has taken all work that was due at the last call of Claiming.
func (p *Peer) Claimed(foundAll bool) {
	if p == nil {
		return
	}
	hasRoom := p.loop.HasRoom()

	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.claimingAt.IsZero() {
		p.claimTook = time.Since(p.claimingAt)
		p.claimingAt = time.Time{}
	}

	// A loop that is too slow for the deadline would make everybody claim in each of its turns.
	p.hasRoom = hasRoom && p.claimTook < maxDeferral
	p.foundAll = foundAll
	if foundAll {
		p.covered = p.claiming
		p.localSince = time.Now()
	}

	if p.hasNews() {
		p.signal()
	}
}

// AnswersFor returns how many ready peers leave their wake-ups to the loop.
func (p *Peer) AnswersFor() int {
	if p == nil {
		return 0
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.onCall() != p.id || !p.hasPeers() {
		return 0
	}
	return max(len(p.ready)-1, 1) // it knows only those that have reported since it started
}

func (p *Peer) onCall() string {
	if p.outOfTurn != "" || len(p.ready) == 0 {
		return p.outOfTurn
	}
	return p.ready[0]
}

func (p *Peer) hasTurn() bool { return len(p.ready) > 0 && p.ready[0] == p.id }

func (p *Peer) hasPeers() bool {
	return len(p.ready) > 1 || time.Since(p.peerSeenAt) < forgetPeersAfter
}

// setListening forgets what was heard, because notifications may have been missed.
func (p *Peer) setListening(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.listening = on
	p.afterMarker = false
	p.marked = 0
	p.reports = nil
	p.wakeEverybody()
	p.signal()
}

// hear takes every notification of the schema, in order.
func (p *Peer) hear(kind string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if kind == p.kind {
		p.hearWakeUp()
		return
	}

	text, ours := strings.CutPrefix(kind, p.prefix)
	if !ours || !p.listening {
		return
	}

	var r report
	var local int
	if _, err := fmt.Sscanf(text, markerFormat, &r.sender, &local); err == nil {
		p.hearMarker(r.sender, local)
	} else if n, _ := fmt.Sscanf(text, reportFormat, &r.sender, &r.number, &r.state, &r.since, &r.covered, &r.next); n >= 5 {
		p.hearReport(r)
	}
}

func (p *Peer) hearMarker(sender string, local int) {
	p.afterMarker = true
	p.setState(sender, stateOnCall)
	if sender == p.id {
		p.marked = local
		p.offered = true
		p.mustOffer = false
	}
}

func (p *Peer) hearWakeUp() {
	if !p.afterMarker {
		p.outOfTurn = ""
	}
	p.afterMarker = false

	local := p.marked
	earlier := p.wakeUps.heard
	p.marked = 0
	p.wakeUps.heard++
	p.wokenAt = time.Now()
	if p.reported == earlier {
		p.unreportedSince = p.wokenAt
	}

	// A claim for the local wake-ups covers this one too. Reports cannot skip any, so it must also cover the earlier ones.
	includes := func(claim wakeUps) bool { return claim.local >= local && max(claim.heard, p.reported) >= earlier }

	switch {
	case local > p.claiming.local: // the loop's next claim is already due
		p.takeDeferred()
	case local > 0 && includes(p.claiming):
		p.takeDeferred()
		p.claiming.heard = p.wakeUps.heard
		if includes(p.covered) {
			p.covered.heard = p.wakeUps.heard
		}
	default:
		p.deferred = append(p.deferred, p.wokenAt)
	}

	p.answerOrDefer()
	if p.hasNews() {
		p.signal()
	}
}

func (p *Peer) hearReport(r report) {
	// If two reports have crossed, the sender may name a loop that has just left.
	crossed := len(p.reports) > 0 && p.reports[len(p.reports)-1].name != r.since

	if i := slices.IndexFunc(p.reports, func(h heardReport) bool { return h.name == r.since }); i >= 0 {
		p.noteReported(min(p.reports[i].wakeUps+r.covered, p.wakeUps.heard))
	}
	uncovered := p.wakeUps.heard - p.reported
	p.deferred = lastOf(p.deferred, uncovered)
	p.reports = lastOf(append(p.reports, heardReport{name: r.name(), wakeUps: p.wakeUps.heard}), maxRemembered)

	passesOn := r.state == stateFull && p.onCall() == r.sender && uncovered > 0
	p.setState(r.sender, r.state)
	if r.next != "" && !crossed {
		p.follow(r.next)
	}
	if !p.hasTurn() {
		p.turnFrom = 0
	}

	switch {
	case r.state == stateBacklog && r.sender != p.id:
		p.wake.Trigger()
	case passesOn && p.reported < p.passedOn:
		p.wakeEverybody() // the same wake-up is passed on for the second time
	case passesOn:
		p.passedOn = p.wakeUps.heard
	}

	p.answerOrDefer()
	if p.hasNews() {
		p.signal()
	}
}

func (p *Peer) noteReported(covered int) {
	if covered > p.reported {
		p.reported = covered
		p.unreportedSince = time.Now()
	}
}

// setState moves a loop to its place among the ready ones.
func (p *Peer) setState(loop, state string) {
	if loop != p.id {
		p.peerSeenAt = time.Now()
	}

	if state == stateOnCall { // a marker leaves the order of turns as it is
		p.outOfTurn = loop
		if slices.Contains(p.ready, loop) {
			return
		}
		state = stateReady
	} else if p.outOfTurn == loop {
		p.outOfTurn = ""
	}

	p.ready = slices.DeleteFunc(p.ready, func(id string) bool { return id == loop })
	if state == stateReady {
		p.ready = append(p.ready, loop)
	}
	p.ready = p.ready[:min(len(p.ready), maxRemembered)]
}

// follow gives the turn to the loop that a report names. With the list A, B, C and the name C, the sender has given up on A and B, or
// never heard of them. They are dropped, and offer again if they are alive.
func (p *Peer) follow(next string) {
	if next == p.id {
		p.offered = true
		p.mustOffer = false
	}

	i := slices.Index(p.ready, next)
	if i < 0 {
		p.ready = slices.Insert(p.ready, 0, next)
		return
	}

	p.mustOffer = p.mustOffer || slices.Contains(p.ready[:i], p.id)
	p.ready = p.ready[i:]
}

func lastOf[T any](list []T, n int) []T { return list[max(len(list)-n, 0):] }

// answerOrDefer wakes the loop for the deferred wake-ups, unless another is on call.
func (p *Peer) answerOrDefer() {
	if len(p.deferred) > 0 && (p.onCall() == "" || p.onCall() == p.id) {
		p.takeDeferred()
		p.wake.Trigger()
		if p.hasTurn() && p.turnFrom == 0 {
			p.turnFrom = p.wakeUps.heard
		}
	}
	p.setTimer()
}

// takeDeferred leaves all wake-ups so far to the loop.
func (p *Peer) takeDeferred() {
	p.deferred = nil
	if p.covered.heard >= p.owed {
		p.owed = p.wakeUps.heard
	}
}

// wakeEverybody starts again without anybody on call. The peers do the same, because they have heard the same.
func (p *Peer) wakeEverybody() {
	p.ready = nil
	p.outOfTurn = ""
	p.turnFrom = 0
	p.mustOffer = true
	p.answerOrDefer()
}

func (p *Peer) setTimer() {
	if len(p.deferred) > 0 && p.deferred[0].Equal(p.timerFor) {
		return
	}

	p.timerFor = time.Time{}
	if p.timer != nil {
		p.timer.Stop()
	}
	if len(p.deferred) > 0 {
		p.timerFor = p.deferred[0]
		p.timer = time.AfterFunc(maxDeferral-time.Since(p.timerFor), p.checkDeadline)
	}
}

func (p *Peer) checkDeadline() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.deferred) > 0 && time.Since(p.deferred[0]) >= maxDeferral {
		p.peerSeenAt = time.Now()
		p.wakeEverybody()
	}
	p.setTimer()
}

func (p *Peer) signal() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// hasNews reports whether the peers need a report. A loop that knows of no peer reports only its first offer, and its end.
func (p *Peer) hasNews() bool {
	switch {
	case !p.listening || !p.hasRoom:
		return p.offered
	case !p.hasPeers() && p.reportsSent > 0:
		return false
	case !p.offered || p.mustOffer:
		return p.foundAll && p.covered.heard >= p.owed && time.Since(p.wokenAt) < offerWithin
	}
	return p.turnIsOver() || (p.onCall() == p.id && p.covered.heard > p.reported)
}

// turnIsOver reports whether the loop passes the call on without waiting for reportAfter.
func (p *Peer) turnIsOver() bool {
	if p.turnFrom == 0 || p.covered.heard < p.turnFrom {
		return false
	}

	// A peer that reports out of turn may leave the loop nothing else to say. A slow loop would report in the middle of a later
	// claim, which the next peer would then repeat.
	return p.reported >= p.turnFrom || p.claimTook > slowClaim
}

// nextMessage returns a notification to send now, or else how long to wait for one. Both are zero if there is nothing to say.
func (p *Peer) nextMessage() (kind string, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.hasNews() {
		return "", 0
	}

	state := p.state()
	offers := state == stateReady || state == stateOnCall
	wait = max(time.Until(p.sentAt.Add(reportEvery)), time.Until(p.backlogAt.Add(backlogPause)))
	if p.offered && !p.mustOffer && !p.turnIsOver() {
		wait = time.Until(p.unreportedSince.Add(reportAfter))
	}
	if wait > 0 && offers {
		return "", wait
	}

	p.offered = offers
	p.turnFrom = 0
	p.mustOffer = false
	p.noteReported(p.covered.heard)
	p.reportsSent++

	p.sentAt = time.Now()
	if !offers && !p.foundAll {
		p.backlogAt = p.sentAt
	}

	since := heardReport{name: "-"}
	if len(p.reports) > 0 {
		since = p.reports[len(p.reports)-1]
	}
	return p.prefix + fmt.Sprintf(reportFormat, p.id, p.reportsSent, state, since.name, p.reported-since.wakeUps, p.successor(offers)), 0
}

// successor returns who is on call after the loop's report, or "" if that ends no turn.
func (p *Peer) successor(staysReady bool) string {
	switch {
	case !p.hasTurn():
		return ""
	case len(p.ready) > 1:
		return p.ready[1]
	case staysReady:
		return p.id
	default:
		return ""
	}
}

func (p *Peer) state() string {
	switch {
	case !p.listening:
		return stateFull
	case p.hasRoom && p.outOfTurn == p.id && !p.hasTurn() && !p.mustOffer:
		return stateOnCall
	case p.hasRoom:
		return stateReady
	case !p.foundAll && p.covered == p.wakeUps:
		return stateBacklog
	default:
		return stateFull
	}
}

// run sends the reports until ctx ends, and then those that are still due. A lost report costs the peers maxDeferral.
func (p *Peer) run(ctx context.Context, send func(ctx context.Context, kind string) error) {
	for {
		stopping := ctx.Err() != nil
		kind, wait := p.nextMessage()
		if kind != "" {
			_ = send(context.WithoutCancel(ctx), kind)
			continue
		}
		if stopping {
			return
		}

		var due <-chan time.Time
		if wait > 0 {
			due = time.After(wait)
		}

		select {
		case <-ctx.Done():
		case <-p.changed:
		case <-due:
		}
	}
}
