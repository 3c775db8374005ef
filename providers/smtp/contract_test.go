package smtp

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	gosmtp "github.com/emersion/go-smtp"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
)

// harness is a provider and a server whose reply to each message is configurable.
type harness struct {
	provider *Provider

	mu       sync.Mutex
	now      notifyqtest.Behaviour
	changed  chan struct{} // closed at the next change
	requests []notifyqtest.Request
}

func newHarness(t *testing.T) *harness {
	h := &harness{changed: make(chan struct{})}
	s := startServer(t, func(s *server, _ *gosmtp.Server) {
		s.onSession, s.onMessage = h.greet, h.response
		s.onCommand = h.greet
	})
	cfg := s.config()
	cfg.Username = testUser
	cfg.Password = testPassword + notifyqtest.Canary
	cfg.RetryDelay = 7 * time.Second
	h.provider = newProvider(t, cfg)
	t.Cleanup(func() { h.Behave(notifyqtest.Accepts) })
	return h
}

func (h *harness) Provider() notifyq.Provider { return h.provider }

func (h *harness) Notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"subject": notifyqtest.Canary, "text": text})
	return notifyq.Delivery{Recipient: notifyqtest.Canary + "@example.test", Channel: notifyq.ChannelEmail, Payload: payload}
}

func (h *harness) Behave(b notifyqtest.Behaviour) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now = b
	close(h.changed)
	h.changed = make(chan struct{})
	return b != notifyqtest.Redirects
}

func (h *harness) Requests() []notifyqtest.Request {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.requests)
}

func (h *harness) behaviour() (notifyqtest.Behaviour, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.now, h.changed
}

// greet closes new and reused connections while the server is unavailable.
func (h *harness) greet(c *gosmtp.Conn) error {
	if now, _ := h.behaviour(); now == notifyqtest.Away {
		return c.Conn().Close()
	}
	return nil
}

func (h *harness) response(s *serverSession) error {
	received, err := notifyqtest.ReadMIME([]byte(s.now.data), strings.Fields(s.now.to))
	if err != nil {
		return err
	}

	h.mu.Lock()
	h.requests = append(h.requests, received)
	h.mu.Unlock()
	now, changed := h.behaviour()
	switch now {
	case notifyqtest.Rejects:
		return &gosmtp.SMTPError{Code: 550, EnhancedCode: gosmtp.EnhancedCode{5, 1, 1}, Message: s.now.to + " is unknown"}
	case notifyqtest.Defers:
		return &gosmtp.SMTPError{Code: 451, EnhancedCode: gosmtp.EnhancedCode{4, 7, 1}, Message: "greylisted: " + s.now.to}
	case notifyqtest.Bars:
		return &gosmtp.SMTPError{Code: 530, EnhancedCode: gosmtp.EnhancedCode{5, 7, 0}, Message: s.now.to}
	case notifyqtest.Cuts:
		return s.conn.Conn().Close()
	case notifyqtest.Silent:
		<-changed
		return errors.New("too late")
	case notifyqtest.Accepts, notifyqtest.Away, notifyqtest.Redirects:
	}
	return nil
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, func(t *testing.T) notifyqtest.ProviderHarness { return newHarness(t) })
}
