package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
)

// SetUpKafka creates a database's missing topics. Use three replicas in production, because the source deletes a request once the
// broker has it. Kafka deletes requests after 14 days, whether or not they were read.
//
// The cluster's own min.insync.replicas applies if replicas is -1, or if the cluster forbids that setting, as MSK Serverless does.
func SetUpKafka(ctx context.Context, options []kgo.Opt, database string, partitions int32, replicas int16) error {
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()

	configs := []kmsg.CreateTopicsRequestTopicConfig{
		{Name: "max.message.bytes", Value: new(fmt.Sprint(maxMessageBytes))},
		{Name: "retention.ms", Value: new(fmt.Sprint(retention.Milliseconds()))},
	}
	template := kmsg.CreateTopicsRequestTopic{NumPartitions: partitions, ReplicationFactor: replicas, Configs: configs}
	if replicas < 0 {
		return createTopics(ctx, client, database, template)
	}

	// A majority must have each request, but writes must go on while one broker restarts.
	minInSync := max(min(replicas/2+1, replicas-1), 1)
	template.Configs = append(configs, kmsg.CreateTopicsRequestTopicConfig{Name: "min.insync.replicas", Value: new(fmt.Sprint(minInSync))})
	err = createTopics(ctx, client, database, template)
	if !errors.Is(err, kerr.InvalidConfig) && !errors.Is(err, kerr.PolicyViolation) {
		return err
	}

	template.Configs = configs
	return createTopics(ctx, client, database, template)
}

func createTopics(ctx context.Context, client *kgo.Client, database string, template kmsg.CreateTopicsRequestTopic) error {
	create := kmsg.NewPtrCreateTopicsRequest()
	for _, topic := range append(Topics(database), DeadLetterTopic(database)) {
		template.Topic = topic
		create.Topics = append(create.Topics, template)
	}

	response, err := create.RequestWith(ctx, client)
	if err != nil {
		return fmt.Errorf("create topics: %w", err)
	}

	for _, topic := range response.Topics {
		err := kerr.ErrorForCode(topic.ErrorCode)
		if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
			continue
		}

		if topic.ErrorMessage != nil {
			return fmt.Errorf("create topic %s: %s: %w", topic.Topic, *topic.ErrorMessage, err)
		}
		return fmt.Errorf("create topic %s: %w", topic.Topic, err)
	}
	return nil
}

// RunKafka stores a database's requests until ctx ends, and then returns nil. The options name the brokers and the login. Each
// topic has a consumer group of the same name. Call [SetUpKafka] first.
func RunKafka(ctx context.Context, options []kgo.Opt, cfg Config) error {
	return run(ctx, cfg, func(topic string, log *slog.Logger) (subscription[*kgo.Record], error) {
		defaults := []kgo.Opt{
			kgo.ConsumerGroup(topic),
			kgo.ConsumeTopics(topic),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.SessionTimeout(15 * time.Second),
			kgo.AutoCommitMarks(), // commits only what settle has marked
			kgo.AutoCommitInterval(time.Second),
			kgo.ProducerBatchMaxBytes(maxMessageBytes),
			kgo.AllowIdempotentProduceCancellation(), // otherwise an outage would block the shutdown
		}

		client, err := kgo.NewClient(slices.Concat(defaults, options)...)
		if err != nil {
			return nil, err
		}
		return &kafkaSubscription{client: client, log: log}, nil
	})
}

type kafkaRequest = request[*kgo.Record]

type kafkaSubscription struct {
	client *kgo.Client
	log    *slog.Logger
}

func (s *kafkaSubscription) close() { s.client.Close() }

// The client reconnects forever, unless the options give it a context that ends.
func (s *kafkaSubscription) stopped() error { return s.client.Context().Err() }

func (s *kafkaSubscription) fetch(ctx context.Context, limit int) ([]*kafkaRequest, error) {
	fetches := s.client.PollRecords(ctx, limit)

	var batch []*kafkaRequest
	for record := range fetches.RecordsAll() {
		// A compressed record can be too large to copy. One byte over the limit is enough for the receiver to refuse it.
		body := record.Value[:min(len(record.Value), notifyq.MaxEventBodyBytes+1)]

		r := &kafkaRequest{message: record, event: notifyq.Event{Body: body}, publishedAt: record.Timestamp}
		for _, header := range record.Headers {
			r.keepHeader(header.Key, string(header.Value))
		}
		batch = append(batch, r)
	}
	return batch, fetches.Err()
}

// settle cannot skip a request, because an offset acknowledges all earlier ones.
func (s *kafkaSubscription) settle(ctx context.Context, batch []*kafkaRequest) {
	var originals, copies []*kgo.Record
	requestOf := map[*kgo.Record]*kafkaRequest{}
	for _, r := range batch {
		originals = append(originals, r.message)
		if r.nextTopic != "" {
			record := copyRecord(r, r.headerChoices()[0])
			copies = append(copies, record)
			requestOf[record] = r
		}
	}

	for _, result := range s.client.ProduceSync(ctx, copies...) {
		if result.Err != nil && !s.republishAlone(ctx, requestOf[result.Record]) {
			return
		}
	}
	s.client.MarkCommitRecords(originals...)
}

// republishAlone tries until it succeeds, or returns false if ctx ends.
func (s *kafkaSubscription) republishAlone(ctx context.Context, r *kafkaRequest) bool {
	choices := r.headerChoices()
	for ctx.Err() == nil {
		err := s.client.ProduceSync(ctx, copyRecord(r, choices[0])).FirstErr()
		switch {
		case err == nil:
			return true
		case errors.Is(err, kerr.MessageTooLarge) && len(choices) > 1:
			choices = choices[1:]
		default:
			s.log.Warn("cannot move a request", "error", err)
			pause(ctx, errorPause)
		}
	}
	return false
}

func copyRecord(r *kafkaRequest, headers map[string]string) *kgo.Record {
	record := &kgo.Record{Topic: r.nextTopic, Value: r.event.Body}
	for name, value := range headers {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return record
}
