// Package consumer reads one database's requests from NATS JetStream or Kafka, and stores them with a [forward.Receiver]. It is an
// example without a stable API, so copy it into your project.
//
// The database north has these topics. All but the last have their own consumer, so none waits for another.
//
//	notifyq.forward.north.normal
//	notifyq.forward.north.normal.retry
//	notifyq.forward.north.high
//	notifyq.forward.north.high.retry
//	notifyq.forward.north.dead
//
// A request is acknowledged once it is stored, or copied to a retry topic or the dead-letter topic. Retries have no limit, but the
// receiver refuses a request at its MaxAge. After a crash, a refusal can be in the dead-letter topic twice.
package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
)

// Headers of a request in a retry topic or the dead-letter topic.
const (
	HeaderReason = "Notifyq-Reason"
	HeaderID     = "Notifyq-Id" // of the event in the source's outbox
)

const (
	efficientBatch  = 20
	maxBatch        = 500
	maxMessageBytes = 2 * notifyq.MaxEventBodyBytes // leaves room for headers
	maxHeaderBytes  = 1024
	storeTimeout    = 10 * time.Second
	errorPause      = 500 * time.Millisecond
	retention       = 14 * 24 * time.Hour // of dead letters, and of all Kafka topics
)

// Receiver is implemented by [*forward.Receiver].
type Receiver interface {
	Store(ctx context.Context, requests []notifyq.Event) []error
}

// Config configures the consumers of one database. Any number of processes can run them.
type Config struct {
	Database string   // required; its name in forward.Event
	Receiver Receiver // required

	Linger     time.Duration // how long a request below HIGH waits for an efficient batch; 500 ms by default
	RetryDelay time.Duration // 2 s by default; keep it well below 15 s, after which NATS redelivers
	Logger     *slog.Logger  // slog.Default() by default
}

// DeadLetterTopic returns the topic of a database's refused requests.
func DeadLetterTopic(database string) string { return "notifyq.forward." + database + ".dead" }

const retrySuffix = ".retry"

// Topics returns the topics in which a database's requests wait.
func Topics(database string) []string {
	normal, high := forward.Topics(database)
	return []string{normal, high, normal + retrySuffix, high + retrySuffix}
}

// subscription reads one topic. M is the broker's type of message.
type subscription[M any] interface {
	// fetch waits for up to limit requests. It can return some together with an error.
	fetch(ctx context.Context, limit int) ([]*request[M], error)

	// settle copies the failed requests to their next topic. It acknowledges only those that are stored or copied.
	settle(ctx context.Context, batch []*request[M])

	// stopped returns an error once no fetch can ever succeed.
	stopped() error

	close()
}

type request[M any] struct {
	message     M
	event       notifyq.Event
	publishedAt time.Time

	err       error  // the receiver's result
	nextTopic string // empty if the request is stored
}

// keepHeader ignores most headers, because some are instructions to the broker.
func (r *request[M]) keepHeader(name, value string) {
	if r.event.Headers == nil {
		r.event.Headers = map[string]string{}
	}

	for _, kept := range []string{HeaderID, "Notifyq-Tenant", "traceparent"} {
		if strings.EqualFold(name, kept) && value != "" {
			r.event.Headers[kept] = truncate(value, maxHeaderBytes)
		}
	}
}

// headerChoices returns the headers for a copy, and then smaller ones for a request near the broker's size limit. The second
// choice is smaller than the headers that a relay adds.
func (r *request[M]) headerChoices() []map[string]string {
	all := map[string]string{HeaderReason: truncate(r.err.Error(), maxHeaderBytes)}
	maps.Copy(all, r.event.Headers)
	return []map[string]string{all, {HeaderReason: truncate(r.err.Error(), 64)}, nil}
}

func truncate(s string, maxBytes int) string {
	return strings.ToValidUTF8(s[:min(len(s), maxBytes)], "")
}

// run consumes all topics of a database until ctx ends, or one of them stops.
func run[M any](ctx context.Context, cfg Config, subscribe func(topic string, log *slog.Logger) (subscription[M], error)) error {
	if cfg.Database == "" || cfg.Receiver == nil {
		return errors.New("consumer: Database and Receiver are required")
	}

	cfg.Linger = cmp.Or(cfg.Linger, 500*time.Millisecond)
	cfg.RetryDelay = cmp.Or(cfg.RetryDelay, 2*time.Second)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())

	group, ctx := errgroup.WithContext(ctx)
	for _, topic := range Topics(cfg.Database) {
		group.Go(func() error {
			log := cfg.Logger.With("topic", topic)
			sub, err := subscribe(topic, log)
			if err != nil {
				return err
			}
			defer sub.close()

			c := consumer[M]{cfg: cfg, topic: topic, sub: sub, log: log}
			for ctx.Err() == nil {
				if err := sub.stopped(); err != nil && ctx.Err() == nil {
					return fmt.Errorf("consumer: stopped reading %s: %w", topic, err)
				}
				c.handle(ctx, c.nextBatch(ctx))
			}
			return nil
		})
	}
	return group.Wait()
}

type consumer[M any] struct {
	cfg   Config
	topic string
	sub   subscription[M]
	log   *slog.Logger
}

func (c *consumer[M]) nextBatch(ctx context.Context) []*request[M] {
	batch, err := c.sub.fetch(ctx, maxBatch)
	if err != nil && ctx.Err() == nil {
		c.log.Warn("cannot read from the broker", "error", err)
	}
	if len(batch) == 0 {
		pause(ctx, errorPause)
		return nil
	}

	if err != nil {
		return batch
	}

	if _, high := forward.Topics(c.cfg.Database); strings.HasPrefix(c.topic, high) {
		return c.fill(ctx, batch, maxBatch, time.Millisecond)
	}

	// Waiting for a number of requests lets a database with less traffic commit less often.
	batch = c.fill(ctx, batch, efficientBatch, c.cfg.Linger)
	return c.fill(ctx, batch, maxBatch, 25*time.Millisecond)
}

// fill adds requests until the batch has the given size, or the wait is over.
func (c *consumer[M]) fill(ctx context.Context, batch []*request[M], size int, wait time.Duration) []*request[M] {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	for ctx.Err() == nil && len(batch) < size {
		more, err := c.sub.fetch(ctx, size-len(batch))
		batch = append(batch, more...)
		if err != nil {
			break
		}
	}
	return batch
}

func (c *consumer[M]) handle(ctx context.Context, batch []*request[M]) {
	if len(batch) == 0 {
		return
	}

	firstTopic, isRetry := strings.CutSuffix(c.topic, retrySuffix)
	if isRetry {
		age := max(0, time.Since(batch[len(batch)-1].publishedAt))
		pause(ctx, c.cfg.RetryDelay-age)
	}

	start := time.Now()
	if !c.store(ctx, batch) {
		return // the broker delivers the batch again
	}

	retries := 0
	for _, r := range batch {
		switch {
		case notifyq.IsPermanent(r.err):
			r.nextTopic = DeadLetterTopic(c.cfg.Database)
			c.log.Error("request refused", "eventId", r.event.Headers[HeaderID])
		case r.err != nil:
			r.nextTopic = firstTopic + retrySuffix
			retries++
		}
	}
	c.sub.settle(ctx, batch)

	// In a long retry topic, some requests are always due. Spend only a fifth of the time on those that fail again.
	if isRetry {
		wasted := time.Since(start) * time.Duration(retries) / time.Duration(len(batch))
		pause(ctx, min(4*wasted, c.cfg.RetryDelay))
	}
}

// store sets each request's result, or returns false if ctx ends. It waits for an unreachable database, because in the retry topic
// the requests would queue behind those of a full backlog.
func (c *consumer[M]) store(ctx context.Context, batch []*request[M]) bool {
	for attempt := 1; ; attempt++ {
		batch = c.tryStore(ctx, batch)
		if len(batch) == 0 {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		if attempt == 1 {
			c.log.Warn("cannot store requests", "count", len(batch), "error", batch[0].err)
			continue // the connection may have been stale
		}

		// Any other error may be caused by one request, which must not block the topic.
		if !notifyq.IsUnavailable(batch[0].err) {
			return true
		}
		pause(ctx, errorPause)
	}
}

// tryStore returns the requests on which the database made no decision.
func (c *consumer[M]) tryStore(ctx context.Context, batch []*request[M]) (undecided []*request[M]) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	events := make([]notifyq.Event, len(batch))
	for i, r := range batch {
		events[i] = r.event
	}

	for i, err := range c.cfg.Receiver.Store(ctx, events) {
		batch[i].err = err
		if err != nil && !notifyq.IsPermanent(err) && !notifyq.IsRejected(err) {
			undecided = append(undecided, batch[i])
		}
	}
	return undecided
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
