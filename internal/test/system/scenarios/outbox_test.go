package scenarios

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// addOutbox makes some scripts publish ordered events beside their requests. A relay runs once on the way, and blocks a key.
// In half of them, an operator then discards by topic.
func (g *generator) addOutbox() {
	if g.IntN(3) > 0 {
		return
	}

	g.script[0].args = append(g.script[0].args, "outbox")
	relay := newStep("relay refuse=%s", g.request("tx").text("key"))
	if len(g.script)%2 == 0 {
		relay.args = append(relay.args, "discard")
	}
	g.script = slices.Insert(g.script, 1+g.IntN(len(g.script)-1), relay)
}

// publishBeside writes the business events of a send step. Their key is its recipient.
func (r *runner) publishBeside(ctx context.Context, tx pgx.Tx, s step) ([]notifyq.Event, error) {
	if !r.setup.has("outbox") {
		return nil, nil
	}

	var events []notifyq.Event
	for _, topic := range []string{"order.created", "order.paid"} {
		events = append(events, notifyq.Event{
			ID:      uuid.New(),
			Topic:   topic,
			Key:     s.text("to"),
			Tenant:  s.text("tenant"),
			Body:    []byte(s.text("key") + " " + topic),
			Ordered: true,
		})
	}

	_, err := r.app.PublishManyTx(ctx, tx, events)
	return events, err
}

// relay publishes the application's events until none is due. It parks those of the request that the step refuses.
func (r *runner) relay(ctx context.Context, s step) error {
	publish := func(_ context.Context, e notifyq.Event) error {
		if strings.HasPrefix(string(e.Body), s.text("refuse")+" ") {
			return notifyq.Permanent(errors.New("refused"))
		}

		r.mu.Lock()
		defer r.mu.Unlock()
		r.relayed = append(r.relayed, e)
		return nil
	}

	cfg := notifyq.RelayConfig{
		Publisher:       notifyq.PublisherFunc(publish),
		Topics:          "@application",
		Schema:          r.db.Schema,
		Logger:          slog.New(sqlErrors{slog.DiscardHandler, r}),
		PollOnly:        true,
		PollInterval:    30 * time.Millisecond,
		ShutdownTimeout: callTimeout,
	}
	testmode.Set(&cfg, testmode.Options{DisableHeartbeat: true})
	relay, err := notifyq.NewRelay(r.db.Pool, dbtest.WithMargins(cfg))
	if err != nil {
		return err
	}

	running, stop := context.WithCancel(ctx)
	stopped := make(chan error, 1)
	go func() { stopped <- relay.Run(running) }()

	err = r.awaitRelay(ctx)
	if err == nil && s.has("discard") {
		err = r.discardRefused(ctx)
	}

	stop()
	return errors.Join(err, <-stopped)
}

// discardRefused discards the parked heads. It confirms again once their successors are parked too, which must keep those.
func (r *runner) discardRefused(ctx context.Context) error {
	const topic = "order.created"
	page, err := r.operator.ListParked(ctx, notifyq.ParkedParams{Topic: topic})
	if err != nil || len(page.Events) == 0 {
		return err
	}

	count, err := r.operator.DiscardEvents(ctx, notifyq.DiscardEventsParams{Topic: topic, DryRun: true})
	if err != nil {
		return err
	}

	for range 2 {
		_, err := r.operator.DiscardEvents(ctx, notifyq.DiscardEventsParams{Topic: topic, Confirmation: count.Confirmation, Operation: op})
		if err != nil && !errors.Is(err, notifyq.ErrNotDiscardable) {
			return err
		}
		if err := r.awaitRelay(ctx); err != nil {
			return err
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, discarded := range page.Events {
		r.published = slices.DeleteFunc(r.published, func(e notifyq.Event) bool { return e.ID == discarded.ID })
	}
	return nil
}

func (r *runner) awaitRelay(ctx context.Context) error {
	const unblocked = `
		@outbox_events e where e.topic like 'order.%' and e.published_at is null
		and not exists (select from @outbox_events p where p.order_key = e.order_key and p.parked_at is not null)`

	for ; ; time.Sleep(10 * time.Millisecond) {
		left, err := r.count(ctx, unblocked)
		if err != nil || left == 0 {
			return err
		}
	}
}

// drainOutbox redrives the parked events, and publishes the rest.
func (r *runner) drainOutbox(ctx context.Context) error {
	if !r.setup.has("outbox") {
		return nil
	}

	_, err := r.operator.RedriveEvents(ctx, notifyq.RedriveEventsParams{Topic: "order.paid", Operation: op})
	if err != nil && !errors.Is(err, notifyq.ErrNotParked) {
		return err
	}

	if _, err := r.operator.RedriveEvents(ctx, notifyq.RedriveEventsParams{Operation: op}); err != nil {
		return err
	}
	return r.relay(ctx, step{})
}

// Each key gets exactly its committed events, in order. No relay crashes, so there are no duplicates.
func eventsArriveInOrder(l *ledger, fail failFunc) {
	byKey := func(events []notifyq.Event) map[[2]string][]string {
		bodies := map[[2]string][]string{}
		for _, e := range events {
			key := [2]string{e.Tenant, e.Key}
			bodies[key] = append(bodies[key], string(e.Body))
		}
		return bodies
	}

	if got, want := fmt.Sprint(byKey(l.relayed)), fmt.Sprint(byKey(l.published)); got != want {
		fail("the broker got %s, want %s", got, want)
	}
}
