package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	loginSetting  = "OUTBOX_BROKER_URL_FILE"
	loginInterval = 2 * time.Second
	// loginTimeout exceeds the publishers' own timeouts, whose errors are more specific.
	loginTimeout = time.Minute
)

var (
	userInfo        = regexp.MustCompile(`://[^/]*@`)
	loginParameters = []string{"sasl_mechanism", "auth_mechanism", "credsfile", "certfile", "keyfile"}

	// The parsers' errors may name a parameter, which in a damaged URL could be a part of the password.
	errInvalidURL = errors.New("the URL is invalid, or names an unreadable file")
)

// rotating replaces its publisher when the login changes. Events in flight finish on the previous one. That keeps their order,
// because a relay starts a key's next event only after an acknowledgement.
type rotating struct {
	log     *slog.Logger
	stop    context.CancelFunc
	running sync.WaitGroup

	// Only refresh uses these.
	url     string
	problem string // the last one logged

	mu      sync.Mutex
	current *session
}

// session is the publisher of one login.
type session struct {
	publisher
	inFlight sync.WaitGroup
}

func newRotating(p publisher, address string, log *slog.Logger) *rotating {
	return &rotating{
		log:     log,
		stop:    func() {},
		url:     address,
		current: &session{publisher: p},
	}
}

// acquire returns the current session, which stays open until the caller calls inFlight.Done.
func (r *rotating) acquire() *session {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.current.inFlight.Add(1)
	return r.current
}

func (r *rotating) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	s := r.acquire()
	sent, err := s.Start(ctx, e)
	if err != nil {
		s.inFlight.Done()
		return nil, err
	}
	return sessionPending{sent: sent, session: s}, nil
}

type sessionPending struct {
	sent    notifyq.Pending
	session *session
}

func (p sessionPending) Wait(ctx context.Context) error {
	defer p.session.inFlight.Done()
	return p.sent.Wait(ctx)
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
	previous := r.url
	if err := r.load(ctx, file); err != nil {
		if err.Error() != r.problem && ctx.Err() == nil {
			r.problem = err.Error()
			r.log.WarnContext(ctx, "broker.credentials_kept", "setting", loginSetting, "reason", r.problem)
		}
		return
	}

	if r.url != previous || r.problem != "" {
		r.log.InfoContext(ctx, "broker.credentials_loaded", "setting", loginSetting)
	}
	r.problem = ""
}

// load accepts only a new login. Another destination would split a key's events, and a truncated URL can still be valid.
func (r *rotating) load(ctx context.Context, file string) error {
	address, err := secret.ReadFile(file)
	if err != nil {
		return err
	}
	if address == r.url {
		return nil
	}
	if withoutLogin(address) != withoutLogin(r.url) {
		return errors.New("the URL is incomplete, or more than its login has changed, which requires a restart")
	}

	if err := r.tryLogin(ctx, address); err != nil {
		return err
	}

	next, err := open(address, r.log) //nolint:contextcheck // a publisher runs until it is closed
	if err != nil {
		return errInvalidURL
	}

	r.url = address
	r.replace(next)
	return nil
}

// tryLogin uses a publisher without a log, because its failure is no outage.
func (r *rotating) tryLogin(ctx context.Context, address string) error {
	trial, err := open(address, slog.New(slog.DiscardHandler)) //nolint:contextcheck // as above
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

func (r *rotating) replace(next publisher) {
	r.mu.Lock()
	defer r.mu.Unlock()

	previous := r.current
	r.current = &session{publisher: next}

	r.running.Go(func() {
		previous.inFlight.Wait() // at most the relay's Timeout
		previous.Close()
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
