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
//     room for more. Notifications reach everybody in the same order, so all agree that C's was the last. C is on call.
//  2. Only C claims for the next wake-ups. A and B defer them, and drop those that C's next report has covered.
//  3. C's slots are taken, and it reports that it is full. B is now on call, and claims for what C has not covered. If B cannot
//     cover that either, there is a backlog, and everybody claims.
//  4. B freezes. After maxDeferral without a report, everybody claims, as in step 1.
//
// A loop in the producer's own process is woken directly. If it has room, the producer's NOTIFY begins with a marker, for which
// the loop and its peers ignore the wake-up. If the loop then fails to find everything, it sends a wake-up itself.
//
// Earlier releases ignore reports and markers, and claim for every wake-up. All loops keep polling.

const (
	// maxDeferral is how long a wake-up waits for another loop.
	maxDeferral = 180 * time.Millisecond
	// reportEvery limits the reports of a ready loop. The rest of maxDeferral is for a claim and a NOTIFY.
	reportEvery = 70 * time.Millisecond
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

// Peer decides which wake-ups its loop answers. The loop may call Claiming, Claimed and OnCall on a nil Peer.
type Peer struct {
	kind    string
	prefix  string // of the group's reports and markers
	id      string
	loop    Loop
	wake    *Throttle
	changed chan struct{} // capacity 1; wakes run

	mu        sync.Mutex
	listening bool
	timer     *time.Timer // calls checkDeadlines

	// What the notifications have said.
	wakeUps    wakeUps
	wokenAt    time.Time
	marked     bool        // the next wake-up is to be ignored
	deferred   []time.Time // when the last wake-ups arrived, as far as they still wait for a peer
	ready      []string    // the last one is on call
	reports    []heardReport
	passedOn   int // the wake-ups that had arrived when a full peer last left some uncovered
	peerSeenAt time.Time

	// What the loop has done.
	claiming wakeUps // those that preceded its current claim
	covered  wakeUps // those for which it has found all work
	hasRoom  bool
	foundAll bool

	// What the peers were told.
	offered     bool // its last report was that it is ready
	mustOffer   bool // they may have forgotten that
	reported    int  // the covered wake-ups in that report
	reportsSent int
	nextOfferAt time.Time
	promisedAt  time.Time // since when a marker has waited for the loop; zero if none does
	promised    int       // the local wake-ups of that marker
	lastMarked  int       // those of the latest marker
	gaveUp      bool      // a marker was in vain, and the loop has not caught up since
	owesWakeUp  bool
}

// wakeUps counts those from the listener, and those from this process.
type wakeUps struct{ heard, local int }

// report is a peer's message. Listeners begin to count wake-ups at different times, so it counts from an earlier report.
type report struct {
	sender  string
	number  int
	ready   bool
	since   string // the name of the earlier report
	covered int    // may be negative
}

const (
	reportFormat = "%s %d %t %s %d"
	marker       = "mine"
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
	p.wakeUps.local++
	p.mu.Unlock()

	p.loop.Wake()
}

// Marker returns the notification to send before a wake-up, in the same transaction, or "". Wake must have been called for its work.
func (p *Peer) Marker() string {
	hasRoom := p.loop.HasRoom()

	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.listening || p.gaveUp || p.wakeUps.local == 0 {
		return ""
	}
	if p.covered.local == p.wakeUps.local {
		return p.prefix + marker
	}
	if !hasRoom {
		return ""
	}

	p.lastMarked = p.wakeUps.local
	if p.promisedAt.IsZero() {
		p.promise()
	}
	return p.prefix + marker
}

func (p *Peer) promise() {
	p.promised = p.lastMarked
	p.promisedAt = time.Now()
	p.setTimer()
}

// giveUp sends the wake-up that a marker has suppressed.
func (p *Peer) giveUp() {
	if p.promisedAt.IsZero() {
		return
	}

	p.promisedAt = time.Time{}
	p.gaveUp = true
	p.owesWakeUp = true
	p.signal()
}

// Claiming notes that the loop is about to look for all due work.
func (p *Peer) Claiming() {
	if p == nil {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.claiming = p.wakeUps
}

// Claimed follows each of the loop's rounds. foundAll means that it has taken all work that was due at the last call of Claiming.
func (p *Peer) Claimed(foundAll bool) {
	if p == nil {
		return
	}
	hasRoom := p.loop.HasRoom()

	p.mu.Lock()
	defer p.mu.Unlock()

	p.hasRoom = hasRoom
	p.foundAll = foundAll
	if foundAll {
		p.covered = p.claiming
		p.gaveUp = false
	}

	if !p.promisedAt.IsZero() && p.covered.local >= p.promised {
		p.promisedAt = time.Time{}
		if p.covered.local < p.lastMarked {
			p.promise()
		}
	}
	if !hasRoom {
		p.giveUp()
	}

	if p.hasNews() {
		p.signal()
	}
}

// OnCall reports whether peers rely on the loop. It should then not pace its claims, because it claims for all of them.
func (p *Peer) OnCall() bool {
	if p == nil {
		return false
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.onCall() == p.id && p.hasPeers() && p.foundAll
}

func (p *Peer) onCall() string {
	if len(p.ready) == 0 {
		return ""
	}
	return p.ready[len(p.ready)-1]
}

func (p *Peer) hasPeers() bool { return time.Since(p.peerSeenAt) < forgetPeersAfter }

// setListening forgets what was heard, because notifications may have been missed.
func (p *Peer) setListening(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.listening = on
	p.marked = false
	p.reports = nil
	p.wakeEverybody()
	p.giveUp()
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
	if text == marker {
		p.marked = true
		return
	}

	var r report
	if _, err := fmt.Sscanf(text, reportFormat, &r.sender, &r.number, &r.ready, &r.since, &r.covered); err == nil {
		p.hearReport(r)
	}
}

func (p *Peer) hearWakeUp() {
	if p.marked {
		p.marked = false
		return
	}

	p.wakeUps.heard++
	p.wokenAt = time.Now()
	p.deferred = append(p.deferred, p.wokenAt)
	p.answerOrDefer()
}

func (p *Peer) hearReport(r report) {
	if r.sender != p.id {
		p.peerSeenAt = time.Now()
	}

	uncovered := p.wakeUps.heard
	if i := slices.IndexFunc(p.reports, func(h heardReport) bool { return h.name == r.since }); i >= 0 {
		uncovered = max(p.wakeUps.heard-p.reports[i].wakeUps-r.covered, 0)
	}
	p.deferred = lastOf(p.deferred, uncovered)
	p.reports = lastOf(append(p.reports, heardReport{name: r.name(), wakeUps: p.wakeUps.heard}), maxRemembered)

	wasOnCall := p.onCall() == r.sender
	p.ready = slices.DeleteFunc(p.ready, func(id string) bool { return id == r.sender })

	switch {
	case r.ready:
		p.ready = lastOf(append(p.ready, r.sender), maxRemembered)
	case !wasOnCall || uncovered == 0:
	case len(p.deferred) > 0 && p.wakeUps.heard-len(p.deferred) < p.passedOn:
		p.wakeEverybody() // the same wake-up is passed on for the second time
	default:
		p.passedOn = p.wakeUps.heard
	}

	p.answerOrDefer()
	if p.hasNews() {
		p.signal()
	}
}

func lastOf[T any](list []T, n int) []T { return list[max(len(list)-n, 0):] }

// answerOrDefer wakes the loop for the deferred wake-ups, unless another is on call.
func (p *Peer) answerOrDefer() {
	if len(p.deferred) > 0 && (p.onCall() == "" || p.onCall() == p.id) {
		p.deferred = nil
		p.wake.Trigger()
	}
	p.setTimer()
}

// wakeEverybody starts again without anybody on call. The peers do the same, because they have heard the same.
func (p *Peer) wakeEverybody() {
	p.ready = nil
	p.mustOffer = true
	p.answerOrDefer()
}

func (p *Peer) setTimer() {
	if p.timer != nil {
		p.timer.Stop()
	}

	oldest := p.promisedAt
	if len(p.deferred) > 0 && (oldest.IsZero() || p.deferred[0].Before(oldest)) {
		oldest = p.deferred[0]
	}
	if !oldest.IsZero() {
		p.timer = time.AfterFunc(maxDeferral-time.Since(oldest), p.checkDeadlines)
	}
}

func (p *Peer) checkDeadlines() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.promisedAt.IsZero() && time.Since(p.promisedAt) >= maxDeferral {
		p.hasRoom = false // the loop is stuck, so it must not stay on call
		p.giveUp()
	}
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
		return p.foundAll && p.covered.heard > 0 && time.Since(p.wokenAt) < offerWithin
	}
	return p.onCall() == p.id && p.covered.heard > p.reported
}

// nextMessage returns a notification to send now, or else how long to wait for one. Both are zero if there is nothing to say.
func (p *Peer) nextMessage() (kind string, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// The report that the loop is full comes first, so that its wake-up is not left to itself.
	withdraws := p.offered && (!p.listening || !p.hasRoom)
	if p.owesWakeUp && !withdraws {
		p.owesWakeUp = false
		return p.kind, 0
	}
	if !p.hasNews() {
		return "", 0
	}
	if wait := time.Until(p.nextOfferAt); wait > 0 && !withdraws {
		return "", wait
	}

	p.offered = !withdraws
	p.mustOffer = false
	p.reported = p.covered.heard
	p.reportsSent++

	p.nextOfferAt = time.Now().Add(reportEvery)
	if withdraws && !p.foundAll {
		p.nextOfferAt = time.Now().Add(backlogPause)
	}

	since := heardReport{name: "-"}
	if len(p.reports) > 0 {
		since = p.reports[len(p.reports)-1]
	}
	return p.prefix + fmt.Sprintf(reportFormat, p.id, p.reportsSent, p.offered, since.name, p.covered.heard-since.wakeUps), 0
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
