package broker

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
	"github.com/notifyq/notifyq/internal/test/rabbittest"
)

// followed is a broker whose file is read only when the test changes it.
type followed struct {
	*Broker
	t    *testing.T
	file string

	logMu   sync.Mutex
	logText strings.Builder
}

func follow(t *testing.T, address string) *followed {
	t.Helper()
	f := &followed{t: t, file: filepath.Join(t.TempDir(), "url")}

	var err error
	f.Broker, err = Open(address, nil, slog.New(slog.NewTextHandler(f, nil)))
	require.NoError(t, err)
	t.Cleanup(f.Close)
	return f
}

func (f *followed) Write(line []byte) (int, error) {
	f.logMu.Lock()
	defer f.logMu.Unlock()
	return f.logText.Write(line)
}

// change returns what was logged since the last change.
func (f *followed) change(text string) string {
	f.t.Helper()
	require.NoError(f.t, os.WriteFile(f.file, []byte(text), 0o600))
	f.refresh(f.t.Context(), f.file)

	f.logMu.Lock()
	defer f.logMu.Unlock()
	defer f.logText.Reset()

	require.NotContains(f.t, f.logText.String(), "canary")
	return f.logText.String()
}

// requireRotates starts with a login that the broker refuses.
func requireRotates(t *testing.T, address, password string) {
	t.Helper()
	f := follow(t, strings.Replace(address, password, "canary-revoked", 1))
	mistyped := strings.Replace(address, password, "canary-typo", 1)

	require.Contains(t, f.change(mistyped), "does not work yet")
	require.Contains(t, f.change(address), "broker.credentials_loaded")
	require.Contains(t, f.change(mistyped), "does not work yet")
	require.Nil(t, f.fallback, "the revoked login is closed")

	sent, err := f.Start(t.Context(), notifyq.Event{ID: uuid.New(), Topic: "order.paid", Body: []byte("{}")})
	require.NoError(t, err)
	require.NoError(t, sent.Wait(t.Context()))
}

func TestKafkaGetsTheNewLoginAlthoughATopicIsMissing(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "order.paid"), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "ann", "canary"))
	requireRotates(t, "kafka://ann:canary@"+cluster.Addrs()[0]+"?sasl_mechanism=scram-sha-256&topic=cart.*:missing", "canary")
}

func TestRabbitMQGetsTheNewLogin(t *testing.T) {
	t.Parallel()
	requireRotates(t, rabbittest.NewExchange(t).URL(), rabbittest.Password)
}

func TestUnusableFileKeepsTheWorkingLogin(t *testing.T) {
	t.Parallel()
	running := runNATS(t, &server.Options{Username: "ann", Password: "canary"})
	address := "nats://ann:canary@" + running.Addr().String() + "?subject_prefix=shop."
	f := follow(t, address)
	working := f.current

	reasons := map[string]string{
		"":                          "the file is empty",
		address + "&stream=SHOP":    "requires a restart",
		address + "&keyfile=canary": "the URL is invalid",
		strings.Replace(address, "ann", "bob", 1): "check the user and password",
	}
	for length := 1; length < len(address); length++ {
		reasons[address[:length]] = "is incomplete"
	}

	for text, reason := range reasons {
		require.Regexp(t, "WARN msg=broker.credentials_kept.*"+reason, f.change(text), text)
		require.NotContains(t, f.change(text), "broker.credentials", "it warns once")
		require.Contains(t, f.change(address), "broker.credentials_loaded")
		require.Same(t, working, f.current)
	}
}

func publishAttempt(ctx context.Context, p notifyq.Publisher, topic string, attempt int) error {
	sent, err := p.Start(ctx, notifyq.Event{ID: uuid.New(), Topic: topic, Body: []byte("{}"), Attempt: attempt})
	if err != nil {
		return err
	}
	return sent.Wait(ctx)
}

func TestLoginWithoutPermissionDoesNotStallEvents(t *testing.T) {
	t.Parallel()
	noOrders := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"order.>"}}}
	users := []*server.User{
		{Username: "ann", Password: "canary"},
		{Username: "bob", Password: "canary", Permissions: noOrders},
		{Username: "eve", Password: "canary", Permissions: noOrders},
	}
	running := runNATS(t, &server.Options{JetStream: true, StoreDir: t.TempDir(), Users: users})
	address := func(user string) string { return "nats://" + user + ":canary@" + running.Addr().String() }

	conn, err := natsgo.Connect(address("ann"), natsgo.Timeout(time.Minute))
	require.NoError(t, err)
	defer conn.Close()

	js, err := jetstream.New(conn)
	require.NoError(t, err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "SHOP", Subjects: []string{"order.>", "cart.>"}})
	require.NoError(t, err)

	f := follow(t, address("ann"))
	for _, user := range []string{"bob", "eve"} {
		require.Contains(t, f.change(address(user)), "broker.credentials_loaded")
		require.NoError(t, publishAttempt(t.Context(), f, "cart.filled", 1))

		brief, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond) // NATS never answers a denied message
		require.Error(t, publishAttempt(brief, f, "order.paid", 1))
		cancel()

		require.NoError(t, publishAttempt(t.Context(), f, "order.paid", 2))
		require.NoError(t, publishAttempt(t.Context(), f, "order.paid", 1))
	}
}

// fakeLogin starts events unless it has an error.
type fakeLogin struct {
	publisher
	err     error
	started int
}

func (l *fakeLogin) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	if l.err != nil {
		return nil, l.err
	}

	l.started++
	return l.publisher.Start(ctx, e)
}

// fallBack rotates to a login that has just failed the topic "orders".
func fallBack(t *testing.T) (r *rotating, previous, next *fakeLogin) {
	t.Helper()
	p, _ := newClosable(t)
	previous = &fakeLogin{publisher: p}
	next = &fakeLogin{publisher: p, err: notifyq.Rejected(errors.New("forbidden"))}

	r = newRotating(previous, "", nil, nil)
	r.replace(next, "")
	require.Error(t, publishAttempt(t.Context(), r, "orders", 1))
	return r, previous, next
}

func TestNewLoginTakesOverOnceItHasPermission(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, previous, next := fallBack(t)
		time.Sleep(fallbackIdleTime)
		r.pruneFallback(t.Context())
		require.NoError(t, publishAttempt(t.Context(), r, "orders", 2))

		next.err = nil
		for range 2 {
			require.NoError(t, publishAttempt(t.Context(), r, "orders", 1))
		}

		next.err = errors.New("no acknowledgement")
		for range 2 {
			require.Error(t, publishAttempt(t.Context(), r, "orders", 2), "a proven topic stays on one connection")
		}
		require.Equal(t, 1, previous.started)
	})
}

func TestRevokedLoginFailsNoEvent(t *testing.T) {
	t.Parallel()
	r, previous, next := fallBack(t)
	previous.err = notifyq.Unavailable(errors.New("revoked"))
	next.err = nil

	require.NoError(t, publishAttempt(t.Context(), r, "orders", 2))
}

func TestPreviousLoginTracksALimitedNumberOfTopics(t *testing.T) {
	t.Parallel()
	r, _, _ := fallBack(t)
	for n := range maxFallbackTopics {
		require.Error(t, publishAttempt(t.Context(), r, strconv.Itoa(n), 1))
	}

	require.LessOrEqual(t, len(r.fallback.probeAt), maxFallbackTopics)
}

// closable fails the events that are in flight when it is closed.
type closable struct {
	notifyq.PublisherFunc
	close context.CancelFunc
}

func (closable) Ping(context.Context) error { return nil }

func (c closable) Close() { c.close() }

func newClosable(t *testing.T) (closable, context.Context) {
	isOpen, cancel := context.WithCancel(t.Context())
	send := func(context.Context, notifyq.Event) error { return isOpen.Err() }
	return closable{PublisherFunc: send, close: cancel}, isOpen
}

func TestPreviousLoginClosesAfterItsEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		previous, isOpen := newClosable(t)
		r := newRotating(previous, "", nil, nil)
		sent, err := r.Start(t.Context(), notifyq.Event{})
		require.NoError(t, err)

		next, _ := newClosable(t)
		r.replace(next, "")
		require.NoError(t, publishAttempt(t.Context(), r, "orders", 1))

		time.Sleep(fallbackIdleTime)
		r.pruneFallback(t.Context())
		synctest.Wait()
		require.NoError(t, isOpen.Err())

		require.NoError(t, sent.Wait(t.Context()))
		synctest.Wait()
		require.Error(t, isOpen.Err())
	})
}
