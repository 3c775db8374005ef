package chatwebhook

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/declared"
	"github.com/notifyq/notifyq/internal/wire/chathook"
)

const (
	// maxCalls bounds the worker's slots that one hanging webhook can occupy. Chats allow only a few messages a second anyway.
	maxCalls = 2
	// maxWait is how long a call waits for its turn. The retry's delay is as long, which makes the worker hold back the webhook.
	maxWait = 2 * time.Second

	// serverCalls bounds the slots that the webhooks of one hanging server can occupy.
	serverCalls = 4
	// extraPerAnswer is how many more turns a server earns with each message that it accepts while calls wait.
	extraPerAnswer = 3
	// A server has stalled once that many calls have run for slowFactor times its recent response time, within these bounds.
	slowFactor = 2
	minStall   = time.Second
	maxStall   = 5 * time.Second
	// maxPostponement bounds how long a job still waits after its server has recovered.
	maxPostponement = time.Minute
	// rememberSlowFor is how long a slow or stalled server is remembered after its last call. Its postponed jobs return sooner.
	rememberSlowFor = 5 * time.Minute
)

var (
	errBusy       = errors.New(name + ": the webhook has not yet responded to earlier messages")
	errServerBusy = declared.Mark(errors.New(name+": the server has not yet responded to earlier messages"), declared.ErrPostponed)
)

// callLimiter limits the concurrent requests to each webhook, and to each self-hosted server.
//
// For example, ten calls go to different webhooks of one server. Four start, and six wait. If the server hangs, the six are
// postponed after a second, and so is every further call. If it responds, it earns extra turns, and keeps them while it
// answers at its usual speed. A successful response also starts all calls that have waited for a second.
type callLimiter struct {
	margin time.Duration // tests add it to maxWait

	mu       sync.Mutex // also guards each serverState
	byURL    map[string]*webhookCalls
	byServer map[string]*serverState
}

type webhookCalls struct {
	running  chan struct{}
	server   *serverState // nil if the server is exempt
	refCount int          // the calls that run or wait
}

type serverState struct {
	address    string
	running    []*serverCall // oldest first
	waiting    []*serverCall // oldest first
	stallAfter time.Duration
	busySince  time.Time   // the first postponement since the server last accepted a message
	webhooks   int         // the entries of byURL that refer to it
	forget     *time.Timer // runs while a slow server is unused

	extraTurns   int
	answeredAt   time.Time
	responseTime time.Duration // the longest recent one
}

type serverCall struct {
	since   time.Time // when it began to wait, and later to run
	started chan struct{}
}

func newCallLimiter() *callLimiter {
	return &callLimiter{byURL: map[string]*webhookCalls{}, byServer: map[string]*serverState{}}
}

// acquire waits for a call's turn. The caller must call end, unless there is an error.
func (c *callLimiter) acquire(ctx context.Context, hookURL string) (end func(accepted bool), err error) {
	hook := c.join(hookURL)

	// The webhook's turn comes first, so that the calls that wait for one webhook take none of the server's turns.
	if err := c.awaitWebhook(ctx, hook); err != nil {
		c.leave(hookURL, hook)
		return nil, err
	}

	release := func() {
		<-hook.running
		c.leave(hookURL, hook)
	}
	if hook.server == nil {
		return func(bool) { release() }, nil
	}

	call, err := c.awaitServer(ctx, hook.server)
	if err != nil {
		release()
		return nil, err
	}

	return func(accepted bool) {
		c.finish(hook.server, call, accepted)
		release()
	}, nil
}

func (c *callLimiter) awaitWebhook(ctx context.Context, hook *webhookCalls) error {
	const checkEvery = minStall / 4

	timeout := time.After(maxWait + c.margin)
	for {
		full, stalled := c.load(hook.server)
		if stalled {
			return c.postpone(hook.server)
		}

		select {
		case hook.running <- struct{}{}:
			return nil

		case <-time.After(checkEvery):

		case <-timeout:
			if full { // the webhook's earlier calls may only have waited for the server
				return c.postpone(hook.server)
			}
			return notifyq.RetryAfter(notifyq.NotSent(errBusy), maxWait)

		case <-ctx.Done():
			return notifyq.NotSent(errors.Join(errBusy, ctx.Err()))
		}
	}
}

// load reports whether all turns of s are taken, and whether it has stalled. s may be nil.
func (c *callLimiter) load(s *serverState) (full, stalled bool) {
	if s == nil {
		return false, false
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	return len(s.running) >= serverCalls, s.untilStalled() <= 0
}

func (c *callLimiter) postpone(s *serverState) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	return s.postpone()
}

func (c *callLimiter) awaitServer(ctx context.Context, s *serverState) (*serverCall, error) {
	call := &serverCall{since: time.Now(), started: make(chan struct{})}

	c.mu.Lock()
	defer c.mu.Unlock()

	s.waiting = append(s.waiting, call)
	s.startWaiting(false)

	for slices.Contains(s.waiting, call) {
		wait := s.untilStalled()
		if wait <= 0 || ctx.Err() != nil {
			s.waiting = without(s.waiting, call)
			return nil, s.postpone()
		}

		c.mu.Unlock()
		select {
		case <-call.started:
		case <-time.After(wait):
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	return call, nil
}

// finish ends a call and passes on its turn.
func (c *callLimiter) finish(s *serverState, call *serverCall, accepted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	took := time.Since(call.since)
	if accepted {
		// Response times vary, so a fast one lowers the limit only by a tenth.
		decayed := s.stallAfter - s.stallAfter/10
		s.stallAfter = min(max(slowFactor*took, decayed, minStall), maxStall)
		s.busySince = time.Time{}

		s.answeredAt = time.Now()
		s.responseTime = max(took, s.responseTime-s.responseTime/10)
		s.extraTurns += min(len(s.waiting), extraPerAnswer)
	} else if took >= s.stallAfter {
		s.stallAfter = minStall
	}

	s.running = without(s.running, call)
	s.startWaiting(accepted)
}

// startWaiting fills the free turns. If the server has just accepted a message, it also starts the calls that have waited long.
func (s *serverState) startWaiting(accepted bool) {
	if !s.isAnswering() {
		s.extraTurns = 0
	}

	for len(s.waiting) > 0 {
		call := s.waiting[0]
		overdue := accepted && time.Since(call.since) >= minStall && s.untilStalled() > 0
		if len(s.running) >= s.turns() && !overdue {
			return
		}

		s.waiting = slices.Delete(s.waiting, 0, 1)
		s.running = append(s.running, call)
		call.since = time.Now()
		close(call.started)
	}
}

// turns returns how many calls may run. The last waiting call gets no extra turn: if the server begins to hang, that call is
// postponed, which frees one of the worker's slots for other servers.
func (s *serverState) turns() int {
	if len(s.waiting) == 1 {
		return serverCalls
	}
	return serverCalls + s.extraTurns
}

// isAnswering reports whether s has just accepted a message, and fewer than serverCalls are unusually slow.
func (s *serverState) isAnswering() bool {
	usual := min(slowFactor*s.responseTime, s.stallAfter)
	if time.Since(s.answeredAt) > usual {
		return false
	}
	return len(s.running) < serverCalls || time.Since(s.running[serverCalls-1].since) <= usual
}

// postpone returns the error for a call that gets no turn. Such a job uses no attempt, so its own backoff does not grow. The
// delay grows with the outage instead.
func (s *serverState) postpone() error {
	if s.busySince.IsZero() {
		s.busySince = time.Now()
	}

	delay := min(max(time.Since(s.busySince)/2, maxWait), maxPostponement)
	return notifyq.RetryAfter(notifyq.NotSent(errServerBusy), delay)
}

// untilStalled returns the earliest time from now at which s can count as stalled.
func (s *serverState) untilStalled() time.Duration {
	if len(s.running) < serverCalls {
		return s.stallAfter
	}
	return s.stallAfter - time.Since(s.running[serverCalls-1].since)
}

// join returns a webhook's entry, which exists until its last user leaves.
func (c *callLimiter) join(hookURL string) *webhookCalls {
	c.mu.Lock()
	defer c.mu.Unlock()

	hook := c.byURL[hookURL]
	if hook == nil {
		hook = &webhookCalls{running: make(chan struct{}, maxCalls), server: c.joinServer(hookURL)}
		c.byURL[hookURL] = hook
	}

	hook.refCount++
	return hook
}

func (c *callLimiter) leave(hookURL string, hook *webhookCalls) {
	c.mu.Lock()
	defer c.mu.Unlock()

	hook.refCount--
	if hook.refCount > 0 {
		return
	}

	delete(c.byURL, hookURL)
	if hook.server != nil {
		c.leaveServer(hook.server)
	}
}

// joinServer returns the entry of a webhook's server, or nil if it is exempt. The caller holds c.mu.
func (c *callLimiter) joinServer(hookURL string) *serverState {
	address := selfHostedServer(hookURL)
	if address == "" {
		return nil
	}

	s := c.byServer[address]
	if s == nil {
		s = &serverState{address: address, stallAfter: minStall}
		c.byServer[address] = s
	}
	if s.forget != nil {
		s.forget.Stop()
	}

	s.webhooks++
	return s
}

// leaveServer removes an unused entry, but keeps that of a busy, slow or stalled server for a while. The caller holds c.mu.
func (c *callLimiter) leaveServer(s *serverState) {
	s.webhooks--
	if s.webhooks > 0 {
		return
	}
	if s.stallAfter == minStall && s.busySince.IsZero() && s.extraTurns == 0 {
		delete(c.byServer, s.address)
		return
	}

	if s.stallAfter == maxStall { // it is so slow that it must earn its turns again
		s.extraTurns = 0
	}

	s.forget = time.AfterFunc(rememberSlowFor, func() {
		c.mu.Lock()
		defer c.mu.Unlock()

		if s.webhooks == 0 && c.byServer[s.address] == s {
			delete(c.byServer, s.address)
		}
	})
}

// selfHostedServer returns a webhook's host and port. It returns "" for an invalid URL, and for the services that tenants share:
// there, one tenant's hanging webhooks would postpone everybody's messages.
func selfHostedServer(hookURL string) string {
	u, err := url.Parse(hookURL)
	if err != nil {
		return ""
	}
	if u.Hostname() == "" || chathook.OfHost(u.Hostname()) != chathook.Other {
		return ""
	}

	host := strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	return net.JoinHostPort(host, cmp.Or(u.Port(), "443"))
}

func without(calls []*serverCall, call *serverCall) []*serverCall {
	return slices.DeleteFunc(calls, func(other *serverCall) bool { return other == call })
}
