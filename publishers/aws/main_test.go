package aws

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/awstest"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) {
	cloudtest.Isolate()
	dbtest.Main(m)
}

// patience ends a test that would otherwise hang.
const patience = 2 * time.Minute

// logs collects a publisher's log.
type logs struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logs) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logs) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// open returns a publisher and its log, which must never show a secret or AWS's text.
func open(t testing.TB, cfg Config) (*Publisher, *logs) {
	t.Helper()
	log := new(logs)
	cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
	p, err := New(cfg)
	require.NoError(t, err)

	t.Cleanup(func() {
		p.Close()
		assert.NotContains(t, log.String(), "canary")
	})
	return p, log
}

func connect(t testing.TB, url string) (*Publisher, *logs) {
	t.Helper()
	return open(t, Config{URL: url, Credentials: awstest.Credentials})
}

func forEachService(t *testing.T, test func(t *testing.T, service string)) {
	for _, service := range []string{"sqs", "sns"} {
		t.Run(service, func(t *testing.T) { test(t, service) })
	}
}

func newEvent() notifyq.Event {
	return notifyq.Event{ID: uuid.New(), Topic: "order.paid", Key: "order-1", Body: []byte(`{"total":5}`), Attempt: 1}
}

func publish(t *testing.T, p *Publisher, e notifyq.Event) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	pending, err := p.Start(ctx, e)
	if err == nil {
		err = pending.Wait(ctx)
	}
	if err != nil {
		assert.NotContains(t, err.Error(), "canary")
	}
	return err
}

// classOf names what a relay does with err.
func classOf(err error) string {
	switch {
	case err == nil:
		return "accepted"
	case notifyq.IsPermanent(err):
		return "parked"
	case notifyq.IsUnavailable(err):
		return "unavailable"
	case notifyq.IsNotSent(err):
		return "not sent"
	case notifyq.IsRejected(err):
		return "rejected"
	default:
		return "unknown"
	}
}

func requireOutcome(t *testing.T, err error, class, text string) {
	t.Helper()
	require.Equal(t, class, classOf(err), "%v", err)
	require.ErrorContains(t, err, text)
}
