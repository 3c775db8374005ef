package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
)

// Streams returns the names of a database's JetStream streams. A request leaves the first when it is acknowledged.
func Streams(database string) (requests, deadLetters string) {
	return "notifyq_" + database, "notifyq_" + database + "_dead"
}

func durableName(topic string) string { return strings.ReplaceAll(topic, ".", "_") }

// SetUpNATS creates or updates a database's streams and consumers. Use three replicas in production, because the source deletes a
// request once the broker has it. Existing streams keep their size limits, and new ones have none.
func SetUpNATS(ctx context.Context, js jetstream.JetStream, database string, replicas int) error {
	return SetUpNATSWithLimit(ctx, js, database, replicas, 0)
}

// SetUpNATSWithLimit is like [SetUpNATS], but limits each of the two streams to maxBytes, unless that is 0. Some accounts require
// a limit, as on Synadia Cloud. A full stream refuses new messages, and their senders try again.
func SetUpNATSWithLimit(ctx context.Context, js jetstream.JetStream, database string, replicas int, maxBytes int64) error {
	if maxBytes < 0 {
		return errors.New("consumer: maxBytes must not be negative")
	}

	requests, deadLetters := Streams(database)
	_, err := setUpStream(ctx, js, jetstream.StreamConfig{
		Name:     deadLetters,
		Subjects: []string{DeadLetterTopic(database)},
		Replicas: replicas,
		MaxAge:   retention,
		Discard:  jetstream.DiscardNew,
		MaxBytes: maxBytes,
	})
	if err != nil {
		return fmt.Errorf("create stream %s: %w", deadLetters, err)
	}

	stream, err := setUpStream(ctx, js, jetstream.StreamConfig{
		Name:       requests,
		Subjects:   Topics(database),
		Replicas:   replicas,
		Retention:  jetstream.WorkQueuePolicy,
		Discard:    jetstream.DiscardNew,
		MaxMsgSize: maxMessageBytes,
		MaxBytes:   maxBytes,
	})
	if err != nil {
		return fmt.Errorf("create stream %s: %w", requests, err)
	}

	for _, topic := range Topics(database) {
		_, err := stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
			Durable:       durableName(topic),
			FilterSubject: topic,
			AckPolicy:     jetstream.AckExplicitPolicy,
			AckWait:       15 * time.Second,
			MaxDeliver:    -1,
			MaxAckPending: -1, // otherwise unacknowledged requests could stop all others
		})
		if err != nil {
			return fmt.Errorf("create the consumer of %s: %w", topic, err)
		}
	}
	return nil
}

// errCodeMaxBytesRequired has no constant in the client.
const errCodeMaxBytesRequired jetstream.ErrorCode = 10113

// setUpStream keeps an existing stream's MaxBytes if cfg has none.
func setUpStream(ctx context.Context, js jetstream.JetStream, cfg jetstream.StreamConfig) (jetstream.Stream, error) {
	existing, err := js.Stream(ctx, cfg.Name)
	if err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, err
	}
	if err == nil && cfg.MaxBytes == 0 {
		cfg.MaxBytes = existing.CachedInfo().Config.MaxBytes
	}

	stream, err := js.CreateOrUpdateStream(ctx, cfg)
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok && refusal.ErrorCode == errCodeMaxBytesRequired {
		return nil, fmt.Errorf("%w; use SetUpNATSWithLimit", err)
	}
	return stream, err
}

// RunNATS stores a database's requests until ctx ends, and then returns nil. It returns an error if the connection closes for good.
// To outlast every outage, connect with nats.MaxReconnects(-1) and nats.IgnoreAuthErrorAbort(). Call [SetUpNATS] first.
func RunNATS(ctx context.Context, js jetstream.JetStream, cfg Config) error {
	stream, _ := Streams(cfg.Database)
	return run(ctx, cfg, func(topic string, log *slog.Logger) (subscription[jetstream.Msg], error) {
		return &natsSubscription{js: js, stream: stream, topic: topic, log: log}, nil
	})
}

const natsTimeout = 5 * time.Second

type natsRequest = request[jetstream.Msg]

type natsSubscription struct {
	js        jetstream.JetStream
	stream    string
	topic     string
	log       *slog.Logger
	messages  jetstream.MessagesContext // nil while closed
	unsettled []jetstream.Msg
}

func (s *natsSubscription) open(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, natsTimeout)
	defer cancel()

	durable, err := s.js.Consumer(ctx, s.stream, durableName(s.topic))
	if err != nil {
		return err
	}

	// The server disconnects a client that has too many bytes waiting.
	limit := jetstream.PullMaxMessagesWithBytesLimit(maxBatch, 2*maxMessageBytes)
	s.messages, err = durable.Messages(limit, jetstream.PullHeartbeat(time.Second))
	return err
}

// close returns the unsettled and prefetched requests, so that another process need not wait for their AckWait.
func (s *natsSubscription) close() {
	if s.messages != nil {
		s.messages.Drain()
		for {
			msg, err := s.messages.Next(jetstream.NextMaxWait(time.Second))
			if err != nil {
				break
			}
			s.unsettled = append(s.unsettled, msg)
		}
	}
	s.unsubscribe()

	for _, msg := range s.unsettled {
		_ = msg.Nak()
	}
}

func (s *natsSubscription) stopped() error {
	if s.js.Conn().IsClosed() {
		return errors.Join(nats.ErrConnectionClosed, s.js.Conn().LastError())
	}
	return nil
}

func (s *natsSubscription) unsubscribe() {
	if s.messages != nil {
		s.messages.Stop()
		s.messages = nil
	}
}

func (s *natsSubscription) fetch(ctx context.Context, _ int) ([]*natsRequest, error) {
	if s.messages == nil {
		if err := s.open(ctx); err != nil {
			return nil, err
		}
	}

	msg, err := s.messages.Next(jetstream.NextContext(ctx))
	if err != nil {
		if ctx.Err() == nil {
			s.unsubscribe()
		}
		return nil, err
	}
	s.unsettled = append(s.unsettled, msg)

	meta, err := msg.Metadata()
	if err != nil {
		return nil, err
	}

	r := &natsRequest{message: msg, event: notifyq.Event{Body: msg.Data()}, publishedAt: meta.Timestamp}
	r.keepHeader(HeaderID, msg.Headers().Get(jetstream.MsgIDHeader))
	for name := range msg.Headers() {
		r.keepHeader(name, msg.Headers().Get(name))
	}
	return []*natsRequest{r}, nil
}

func (s *natsSubscription) settle(ctx context.Context, batch []*natsRequest) {
	ctx, cancel := context.WithTimeout(ctx, natsTimeout)
	defer cancel()

	s.unsettled = nil

	var copies errgroup.Group
	copies.SetLimit(32)
	for _, r := range batch {
		if r.nextTopic == "" {
			_ = r.message.Ack() // if it is lost, the receiver recognizes the repeat
			continue
		}

		copies.Go(func() error {
			if err := s.republish(ctx, r); err != nil {
				_ = r.message.NakWithDelay(time.Second)
				return err
			}
			return r.message.Ack()
		})
	}

	if err := copies.Wait(); err != nil {
		s.log.Warn("cannot move requests, so the broker will deliver them again", "error", err)
	}
}

func (s *natsSubscription) republish(ctx context.Context, r *natsRequest) error {
	meta, err := r.message.Metadata()
	if err != nil {
		return err
	}

	for i, headers := range r.headerChoices() {
		msg := nats.NewMsg(r.nextTopic)
		msg.Data = r.event.Body
		for name, value := range headers {
			msg.Header.Set(name, value)
		}

		// With the original's ID, the stream would drop the copy. This ID repeats only if the original is delivered again.
		if i == 0 {
			msg.Header.Set(jetstream.MsgIDHeader, fmt.Sprintf("%d-%d", meta.Sequence.Stream, meta.Timestamp.UnixNano()))
		}

		_, err = s.js.PublishMsg(ctx, msg)
		if !isTooLargeForNATS(err) {
			break
		}
	}
	return err
}

func isTooLargeForNATS(err error) bool {
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		return refusal.ErrorCode == jetstream.JSErrCodeStreamMessageExceedsMaximum
	}
	return errors.Is(err, nats.ErrMaxPayload)
}
