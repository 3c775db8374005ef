package notifyqtest_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// publishOrdered writes an ordered event for each body, which is also its header Step.
func (w *world) publishOrdered(topic, key string, bodies ...string) {
	w.t.Helper()
	var events []notifyq.Event
	for _, body := range bodies {
		events = append(events, notifyq.Event{
			Topic:   topic,
			Key:     key,
			Body:    []byte(body),
			Headers: map[string]string{"Step": body},
			Ordered: true,
		})
	}

	require.NoError(w.t, pgx.BeginFunc(w.t.Context(), w.Pool, func(tx pgx.Tx) error {
		_, err := w.client.PublishManyTx(w.t.Context(), tx, events)
		return err
	}))
}

func steps(events []notifyq.Event) (all []string) {
	for _, e := range events {
		all = append(all, e.Headers["Step"])
	}
	return all
}

func TestRunDuePublishesOrderedEvents(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	publisher := &notifyqtest.Publisher{Answer: func(e notifyq.Event) error {
		switch {
		case string(e.Body) == "refused":
			return notifyq.Permanent(errors.New("too large"))
		case string(e.Body) == "retried" && e.Attempt == 1:
			return errors.New("try again")
		case string(e.Body) == "postponed" && e.Attempt == 1:
			return notifyq.RetryAfter(errors.New("busy"), time.Hour)
		}
		return nil
	}}
	w.cfg.Publisher = publisher
	w.cfg.Relay.Topics = "*"
	w.publishOrdered("order", "a", "first", "retried", "postponed", "last")
	w.publishOrdered("invoice", "b", "refused", "blocked")

	w.after(time.Minute) // moves the signals too
	require.Equal(t, []string{"first", "retried", "retried", "postponed"}, steps(publisher.Of("order")))

	w.after(time.Hour)
	require.Equal(t, []string{"postponed", "last"}, steps(publisher.Of("order"))[4:])
	require.Equal(t, []string{"refused"}, steps(publisher.Of("invoice")))
}

func TestRunDueLeavesOtherTopics(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	publisher := &notifyqtest.Publisher{}
	w.cfg.Publisher = publisher
	w.cfg.RecordEvents = true
	w.schedule("job")
	w.publishOrdered("order", "a", "created")
	w.publishOrdered("invoice", "a", "issued")
	w.publishOrdered("order", "a", "paid")

	w.cfg.Relay.Topics = "order"
	w.after(0)
	require.Equal(t, []string{"created"}, steps(publisher.Events()))

	w.cfg.Relay.Topics = "@application"
	w.after(0)
	require.Equal(t, []string{"created", "issued", "paid"}, steps(publisher.Events()))

	w.cfg.Relay.Topics = "@notifyq"
	w.after(0)
	require.Len(t, publisher.Of(notifyq.TopicSent), 1)
}

func TestWebhookTakesTheApplicationsEventsOnlyIfItsTopicsSaySo(t *testing.T) {
	t.Parallel()
	var outcomes, orders atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("X-Webhook-Topic") {
		case notifyq.TopicSent:
			outcomes.Add(1)
		case "order":
			orders.Add(1)
		}
	}))
	defer receiver.Close()

	hook, err := webhook.New(webhook.Config{
		URL:        receiver.URL,
		Secrets:    []string{"whsec_" + strings.Repeat("abcd", 11)},
		AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
	})
	require.NoError(t, err)
	defer hook.CloseIdleConnections()

	w := newWorld(t)
	w.cfg.Publisher = hook
	w.schedule("job")
	w.publishOrdered("order", "a", "created")
	w.after(0)
	require.EqualValues(t, 1, outcomes.Load())
	require.Zero(t, orders.Load())

	broker := &notifyqtest.Publisher{}
	w.cfg.Publisher = broker
	w.cfg.Relay.Topics = "@application"
	w.after(0)
	require.Equal(t, []string{"created"}, steps(broker.Events()))

	w.cfg.Publisher = hook
	w.cfg.Relay.Topics = "*"
	w.publishOrdered("order", "a", "paid")
	w.after(0)
	require.EqualValues(t, 1, orders.Load())
}

func TestOnlyAWebhookHasDefaultTopics(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	hook, err := webhook.New(webhook.Config{URL: "https://example.test", Secrets: []string{"whsec_" + strings.Repeat("abcd", 11)}})
	require.NoError(t, err)

	for name, c := range map[string]struct {
		publisher  notifyq.Publisher
		hasDefault bool
	}{
		"a webhook":                     {publisher: hook, hasDefault: true},
		"an embedded webhook":           {publisher: struct{ *webhook.Publisher }{hook}, hasDefault: true},
		"a webhook behind an interface": {publisher: struct{ notifyq.EndpointPublisher }{hook}},
		"a broker":                      {publisher: &notifyqtest.Publisher{}},
	} {
		_, relayErr := notifyq.NewRelay(w.Pool, notifyq.RelayConfig{Publisher: c.publisher})
		_, workerErr := notifyq.NewWorker(w.Pool, notifyq.WorkerConfig{Publisher: c.publisher})
		for _, err := range []error{relayErr, workerErr} {
			if c.hasDefault {
				assert.NoError(t, err, name)
				continue
			}
			assert.ErrorIs(t, err, notifyq.ErrInvalid, name)
			assert.ErrorContains(t, err, "Topics", name)
		}
	}
}

func TestPublisherGetsItsTopicsWithoutTheEventsOfJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	sender, err := webhook.NewSender(webhook.SenderConfig{})
	require.NoError(t, err)

	publisher := &notifyqtest.Publisher{}
	w.cfg.Publisher = publisher
	w.cfg.Relay.Topics = "request.finished, suppression.*"
	w.cfg.RequestEvents = true
	w.cfg.TenantWebhooks = &notifyq.TenantWebhooks{EncryptionKeys: []string{strings.Repeat("A", 43) + "="}, Sender: sender}
	w.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Suppress(errors.New("no such mailbox"), notifyq.SuppressionBounce)
	}

	w.after(0)
	w.schedule("job")
	w.after(0)
	assert.Len(t, publisher.Of(notifyq.TopicRequestFinished), 1)
	assert.Len(t, publisher.Of(notifyq.TopicSuppressionAdded), 1)
}
