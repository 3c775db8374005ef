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

// releasedPeer is the Peer of release 0.8.0, without Yield and AnswersFor. It runs beside the current one during an upgrade.
// Do not change its behaviour.
type releasedPeer struct {
	kind    string
	prefix  string
	id      string
	loop    Loop
	wake    *Throttle
	changed chan struct{}

	mu        sync.Mutex
	listening bool
	timer     *time.Timer
	timerFor  time.Time

	wakeUps         wakeUps
	wokenAt         time.Time
	marked          int
	deferred        []time.Time
	ready           []string
	reports         []heardReport
	reported        int
	unreportedSince time.Time
	passedOn        int
	peerSeenAt      time.Time

	claiming   wakeUps
	covered    wakeUps
	localSince time.Time
	claimingAt time.Time
	slow       bool
	yields     bool
	hasRoom    bool
	foundAll   bool

	offered     bool
	mustOffer   bool
	reportsSent int
	sentAt      time.Time
	backlogAt   time.Time
}

func newReleasedPeer(kind, work string, loop Loop) *releasedPeer {
	group := sha256.Sum256([]byte(work))
	return &releasedPeer{
		kind:    kind,
		prefix:  fmt.Sprintf("%s %x ", kind, group[:8]),
		id:      rand.Text()[:12],
		loop:    loop,
		wake:    NewThrottle(loop.Wake),
		changed: make(chan struct{}, 1),
	}
}

func (p *releasedPeer) Wake() {
	p.mu.Lock()
	if p.covered.local == p.wakeUps.local {
		p.localSince = time.Now()
	}
	p.wakeUps.local++
	p.mu.Unlock()

	p.loop.Wake()
}

func (p *releasedPeer) Marker() string {
	hasRoom := p.loop.HasRoom()

	p.mu.Lock()
	defer p.mu.Unlock()

	responsive := time.Since(p.localSince) < reportEvery || p.covered.local == p.wakeUps.local
	if !p.listening || !p.foundAll || !hasRoom || !responsive || (p.slow && p.hasPeers()) {
		return ""
	}
	return p.prefix + fmt.Sprintf("mine %s %d", p.id, p.wakeUps.local)
}

func (p *releasedPeer) Claiming() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.claiming = p.wakeUps
	p.claimingAt = time.Now()
}

func (p *releasedPeer) Claimed(foundAll bool) {
	hasRoom := p.loop.HasRoom()

	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.claimingAt.IsZero() {
		p.slow = time.Since(p.claimingAt) > slowClaim
		p.yields = p.yields || (p.slow && p.onCall() == p.id)
		p.claimingAt = time.Time{}
	}

	p.hasRoom = hasRoom
	p.foundAll = foundAll
	if foundAll {
		p.covered = p.claiming
		p.localSince = time.Now()
	}

	if p.hasNews() {
		p.signal()
	}
}

func (p *releasedPeer) onCall() string {
	if len(p.ready) == 0 {
		return ""
	}
	return p.ready[0]
}

func (p *releasedPeer) hasPeers() bool { return time.Since(p.peerSeenAt) < forgetPeersAfter }

func (p *releasedPeer) setListening(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.listening = on
	p.marked = 0
	p.reports = nil
	p.wakeEverybody()
	p.signal()
}

func (p *releasedPeer) hear(kind string) {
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
	if _, err := fmt.Sscanf(text, "mine %s %d", &r.sender, &local); err == nil {
		p.hearMarker(r.sender, local)
	} else if _, err := fmt.Sscanf(text, "%s %d %s %s %d", &r.sender, &r.number, &r.state, &r.since, &r.covered); err == nil {
		p.hearReport(r)
	}
}

func (p *releasedPeer) hearMarker(sender string, local int) {
	p.setState(sender, stateOnCall)
	if sender == p.id {
		p.marked = local
		p.offered = true
		p.mustOffer = false
	}
}

func (p *releasedPeer) hearWakeUp() {
	local := p.marked
	earlier := p.wakeUps.heard
	p.marked = 0
	p.wakeUps.heard++
	p.wokenAt = time.Now()
	if p.reported == earlier {
		p.unreportedSince = p.wokenAt
	}

	includes := func(claim wakeUps) bool { return claim.local >= local && max(claim.heard, p.reported) >= earlier }

	switch {
	case local > p.claiming.local:
		p.deferred = nil
	case local > 0 && includes(p.claiming):
		p.deferred = nil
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

func (p *releasedPeer) hearReport(r report) {
	if i := slices.IndexFunc(p.reports, func(h heardReport) bool { return h.name == r.since }); i >= 0 {
		p.noteReported(min(p.reports[i].wakeUps+r.covered, p.wakeUps.heard))
	}
	uncovered := p.wakeUps.heard - p.reported
	p.deferred = lastOf(p.deferred, uncovered)
	p.reports = lastOf(append(p.reports, heardReport{name: r.name(), wakeUps: p.wakeUps.heard}), maxRemembered)

	passesOn := r.state == stateFull && p.onCall() == r.sender && uncovered > 0
	p.setState(r.sender, r.state)

	switch {
	case r.state == stateBacklog && r.sender != p.id:
		p.wake.Trigger()
	case passesOn && p.reported < p.passedOn:
		p.wakeEverybody()
	case passesOn:
		p.passedOn = p.wakeUps.heard
	}

	p.answerOrDefer()
	if p.hasNews() {
		p.signal()
	}
}

func (p *releasedPeer) noteReported(covered int) {
	if covered > p.reported {
		p.reported = covered
		p.unreportedSince = time.Now()
	}
}

func (p *releasedPeer) setState(loop, state string) {
	if loop != p.id {
		p.peerSeenAt = time.Now()
	}

	p.ready = slices.DeleteFunc(p.ready, func(id string) bool { return id == loop })
	switch state {
	case stateOnCall:
		p.ready = slices.Insert(p.ready, 0, loop)
	case stateReady:
		p.ready = append(p.ready, loop)
	}
	p.ready = p.ready[:min(len(p.ready), maxRemembered)]
}

func (p *releasedPeer) answerOrDefer() {
	if len(p.deferred) > 0 && (p.onCall() == "" || p.onCall() == p.id) {
		p.deferred = nil
		p.wake.Trigger()
	}
	p.setTimer()
}

func (p *releasedPeer) wakeEverybody() {
	p.ready = nil
	p.mustOffer = true
	p.answerOrDefer()
}

func (p *releasedPeer) setTimer() {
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

func (p *releasedPeer) checkDeadline() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.deferred) > 0 && time.Since(p.deferred[0]) >= maxDeferral {
		p.peerSeenAt = time.Now()
		p.wakeEverybody()
	}
	p.setTimer()
}

func (p *releasedPeer) signal() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

func (p *releasedPeer) hasNews() bool {
	switch {
	case !p.listening || !p.hasRoom:
		return p.offered
	case !p.hasPeers() && p.reportsSent > 0:
		return false
	case !p.offered || p.mustOffer:
		return p.foundAll && p.covered.heard > 0 && time.Since(p.wokenAt) < offerWithin
	}
	return p.onCall() == p.id && (p.yields || p.covered.heard > p.reported)
}

func (p *releasedPeer) nextMessage() (kind string, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.hasNews() {
		return "", 0
	}

	state := p.state()
	offers := state == stateReady || state == stateOnCall
	wait = max(time.Until(p.sentAt.Add(reportEvery)), time.Until(p.backlogAt.Add(backlogPause)))
	if p.offered && !p.mustOffer && !p.yields {
		wait = time.Until(p.unreportedSince.Add(reportAfter))
	}
	if wait > 0 && offers {
		return "", wait
	}

	p.offered = offers
	p.yields = false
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
	return p.prefix + fmt.Sprintf("%s %d %s %s %d", p.id, p.reportsSent, state, since.name, p.reported-since.wakeUps), 0
}

func (p *releasedPeer) state() string {
	switch {
	case !p.listening:
		return stateFull
	case p.hasRoom && p.onCall() == p.id && !p.yields:
		return stateOnCall
	case p.hasRoom:
		return stateReady
	case !p.foundAll && p.covered == p.wakeUps:
		return stateBacklog
	default:
		return stateFull
	}
}

func (p *releasedPeer) run(ctx context.Context, send func(ctx context.Context, kind string) error) {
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
