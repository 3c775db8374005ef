package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secretfile"
	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	loginSetting  = "OUTBOX_BROKER_URL_FILE"
	loginInterval = 2 * time.Second
	// loginTimeout exceeds the publishers' own timeouts, whose errors are more specific.
	loginTimeout = time.Minute

	probeInterval     = time.Minute // how often a failed topic tries the new login again, and the previous one is checked
	fallbackIdleTime  = time.Hour
	maxFallbackTopics = 10_000
)

var (
	userInfo        = regexp.MustCompile(`://[^/]*@`)
	loginParameters = []string{"sasl_mechanism", "auth_mechanism", "credsfile", "certfile", "keyfile"}

	// The parsers' errors may name a parameter, which in a damaged URL could be a part of the password.
	errInvalidURL = errors.New("the URL is invalid, or names an unreadable file")
)

// rotating replaces its publisher when the login changes. Events in flight finish on the previous one. That keeps their order,
// because a relay starts a key's next event only after an acknowledgement.
//
// A login may connect before it has permission to write, which only an event reveals. The previous login therefore stays open, and
// takes the topics that the new one fails. The relay retries the failed event, because a denial by NATS uses up the attempt's time.
type rotating struct {
	transport http.RoundTripper
	log       *slog.Logger
	stop      context.CancelFunc
	running   sync.WaitGroup

	problem string // the last one that refresh logged

	// Only refresh assigns current and fallback, so it reads these pointers without the lock.
	mu       sync.Mutex
	current  *session
	fallback *fallback // or nil
}

// session is the publisher of one login.
type session struct {
	publisher
	url      string
	inFlight sync.WaitGroup
}

// fallback is the previous login, and what is known of its successor.
type fallback struct {
	*session
	usedAt    time.Time
	checkedAt time.Time // only refresh uses it

	proven  map[string]bool      // the topics that the successor has published
	probeAt map[string]time.Time // the topics that it has only failed
}

// takes reports whether e needs the previous login. A retry is never a probe, or a long backoff would make it one every time.
func (f *fallback) takes(e notifyq.Event) bool {
	probeAt, failed := f.probeAt[e.Topic]
	if !failed {
		return false
	}
	if e.Attempt > 1 || time.Now().Before(probeAt) {
		return true
	}

	f.probeAt[e.Topic] = time.Now().Add(probeInterval)
	return false
}

func (f *fallback) recordOwn(topic string, err error) {
	if err == nil {
		f.usedAt = time.Now()
	} else if !notifyq.IsPermanent(err) {
		delete(f.probeAt, topic)
	}
}

func (f *fallback) recordSuccessor(topic string, err error) {
	if f.proven[topic] || notifyq.IsPermanent(err) || notifyq.IsUnavailable(err) {
		return
	}

	if len(f.proven)+len(f.probeAt) >= maxFallbackTopics {
		clear(f.proven)
		clear(f.probeAt)
	}

	if err != nil {
		f.probeAt[topic] = time.Now().Add(probeInterval)
		return
	}

	f.proven[topic] = true
	delete(f.probeAt, topic)
}

func (f *fallback) isNeeded() bool { return len(f.proven) == 0 || len(f.probeAt) > 0 }

func newRotating(p publisher, address string, transport http.RoundTripper, log *slog.Logger) *rotating {
	return &rotating{
		transport: transport,
		log:       log,
		stop:      func() {},
		current:   &session{publisher: p, url: address},
	}
}

// acquire returns the current session, which stays open until the caller calls inFlight.Done.
func (r *rotating) acquire() *session {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.current.inFlight.Add(1)
	return r.current
}

// acquireFallback is like acquire, but returns nil if e is for the current login.
func (r *rotating) acquireFallback(e notifyq.Event) *session {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.fallback == nil || !r.fallback.takes(e) {
		return nil
	}

	r.fallback.inFlight.Add(1)
	return r.fallback.session
}

// record notes an attempt's outcome, and returns the error for the relay.
func (r *rotating) record(s *session, topic string, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if f := r.fallback; f != nil {
		switch s {
		case f.session:
			f.recordOwn(topic, err)
		case r.current:
			f.recordSuccessor(topic, err)
		}
	}

	if s != r.current && notifyq.IsUnavailable(err) {
		return notifyq.NotSent(errors.New(err.Error())) // a revoked login must not pause the relay
	}
	return err
}

func (r *rotating) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	if s := r.acquireFallback(e); s != nil {
		sent, err := r.startOn(ctx, s, e)
		if !notifyq.IsNotSent(err) {
			return sent, err
		}
	}
	return r.startOn(ctx, r.acquire(), e)
}

func (r *rotating) startOn(ctx context.Context, s *session, e notifyq.Event) (notifyq.Pending, error) {
	sent, err := s.Start(ctx, e)
	if err != nil {
		s.inFlight.Done()
		return nil, r.record(s, e.Topic, err)
	}
	return sessionPending{sent: sent, owner: r, session: s, topic: e.Topic}, nil
}

type sessionPending struct {
	sent    notifyq.Pending
	owner   *rotating
	session *session
	topic   string
}

func (p sessionPending) Wait(ctx context.Context) error {
	defer p.session.inFlight.Done()
	return p.owner.record(p.session, p.topic, p.sent.Wait(ctx))
}

// Ping checks the broker with the current login.
func (r *rotating) Ping(ctx context.Context) error {
	s := r.acquire()
	defer s.inFlight.Done()
	return s.Ping(ctx)
}

// Close closes the publishers of all logins. Call it after the relay has stopped.
func (r *rotating) Close() {
	r.stop()
	r.running.Wait()

	r.current.Close()
	if r.fallback != nil {
		r.fallback.Close()
	}
}

// FollowLogin takes the login from the URL in file until Close. Call it at most once.
func (r *rotating) FollowLogin(file string) {
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop

	r.running.Go(func() {
		for ctx.Err() == nil {
			r.refresh(ctx, file)
			timing.Sleep(ctx, loginInterval)
		}
	})
}

// refresh tries a refused login again each time, because the file may change before the broker does.
func (r *rotating) refresh(ctx context.Context, file string) {
	if f := r.fallback; f != nil && time.Since(f.checkedAt) >= probeInterval {
		f.checkedAt = time.Now()
		r.pruneFallback(ctx)
	}

	previous := r.current
	if err := r.load(ctx, file); err != nil {
		if err.Error() != r.problem && ctx.Err() == nil {
			r.problem = err.Error()
			r.log.WarnContext(ctx, "broker.credentials_kept", "setting", loginSetting, "reason", r.problem)
		}
		return
	}

	if r.current != previous || r.problem != "" {
		r.log.InfoContext(ctx, "broker.credentials_loaded", "setting", loginSetting)
	}
	r.problem = ""
}

// load accepts only a new login. Another destination would split a key's events, and a truncated URL can still be valid.
func (r *rotating) load(ctx context.Context, file string) error {
	address, err := secretfile.Read(file)
	if err != nil {
		return err
	}
	if address == r.current.url {
		return nil
	}
	if withoutLogin(address) != withoutLogin(r.current.url) {
		return errors.New("the URL is incomplete, or more than its login has changed, which requires a restart")
	}

	if err := r.tryLogin(ctx, address); err != nil {
		return err
	}

	next, err := open(address, r.transport, r.log) //nolint:contextcheck // a publisher runs until it is closed
	if err != nil {
		return errInvalidURL
	}

	r.pruneFallback(ctx) // or replace might keep a revoked login
	r.replace(next, address)
	return nil
}

// tryLogin uses a publisher without a log, because its failure is no outage.
func (r *rotating) tryLogin(ctx context.Context, address string) error {
	trial, err := open(address, r.transport, slog.New(slog.DiscardHandler)) //nolint:contextcheck // as above
	if err != nil {
		return errInvalidURL
	}
	defer trial.Close()

	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	err = trial.Ping(ctx)
	if err == nil {
		return nil
	}

	// A rejection means that the login works, but a topic does not. That counts only if the current login can use the topic.
	if notifyq.IsRejected(err) && r.Ping(ctx) != nil {
		return nil
	}
	return fmt.Errorf("the new login does not work yet: %w", err)
}

// replace keeps one earlier login: the current one, unless that still depends on its own fallback.
func (r *rotating) replace(next publisher, address string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	kept := r.current
	if f := r.fallback; f != nil {
		dropped := f.session
		if f.isNeeded() {
			kept, dropped = dropped, kept
		}
		r.retire(dropped)
	}

	r.current = &session{publisher: next, url: address}
	r.fallback = &fallback{
		session: kept,
		usedAt:  time.Now(),
		proven:  map[string]bool{},
		probeAt: map[string]time.Time{},
	}
}

// pruneFallback closes the previous login once it is revoked, or is idle and no longer needed.
func (r *rotating) pruneFallback(ctx context.Context) {
	f := r.fallback
	if f == nil {
		return
	}
	revoked := r.isRevoked(ctx, f.session)

	r.mu.Lock()
	defer r.mu.Unlock()

	unused := !f.isNeeded() && time.Since(f.usedAt) >= fallbackIdleTime
	if revoked || unused {
		r.fallback = nil
		r.retire(f.session)
	}
}

// isRevoked confirms a failure on a new connection, because after an outage s may only be slower to reconnect.
func (r *rotating) isRevoked(ctx context.Context, s *session) bool {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	if isLoggedIn(s.Ping(ctx)) || !isLoggedIn(r.Ping(ctx)) {
		return false
	}
	return !isLoggedIn(r.tryLogin(ctx, s.url))
}

func isLoggedIn(pingErr error) bool { return pingErr == nil || notifyq.IsRejected(pingErr) }

func (r *rotating) retire(s *session) {
	r.running.Go(func() {
		s.inFlight.Wait() // at most the relay's Timeout
		s.Close()
	})
}

// withoutLogin is only for comparisons. What it returns for a damaged URL may still have a secret.
func withoutLogin(address string) string {
	servers, query, _ := strings.Cut(address, "?")
	params, err := url.ParseQuery(query)
	if err != nil {
		return address
	}

	for _, name := range loginParameters {
		params.Del(name)
	}
	return userInfo.ReplaceAllString(servers, "://") + "?" + params.Encode()
}
