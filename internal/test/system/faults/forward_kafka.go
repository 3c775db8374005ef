//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq/examples/shards/consumer"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/publishers/kafka"
)

const kafkaPartitions = 2

func kafkaOptions(url string) []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(strings.TrimPrefix(url, "kafka://"))}
}

func (s *forwardSystem) startKafka(ctx context.Context) error {
	ports, err := s.reservePorts(1)
	if err != nil {
		return err
	}

	store := filepath.Join(s.folder, "kfake")
	err = s.startChild(ctx, "kfake", childVariable+"=kafka-broker", fmt.Sprint("PORT=", ports[0]), "STORE="+store)
	if err != nil {
		return err
	}

	s.brokerURL = fmt.Sprint("kafka://127.0.0.1:", ports[0])
	s.readBroker = s.readKafka
	for _, d := range s.destinations {
		if err := consumer.SetUpKafka(ctx, kafkaOptions(s.brokerURL), d.name, kafkaPartitions, 1); err != nil {
			return err
		}
	}
	return s.startBrokerClients(ctx, "kafka-relay", "kafka-consumer")
}

func runKafkaBroker(ctx context.Context, log *slog.Logger) error {
	port, err := strconv.Atoi(os.Getenv("PORT"))
	if err != nil {
		return err
	}

	cluster, err := kfake.NewCluster(kfake.Ports(port), kfake.DataDir(os.Getenv("STORE")), kfake.SyncWrites())
	if err != nil {
		return err
	}
	defer cluster.Close()

	log.Info("process.started", "address", cluster.ListenAddrs()[0])
	<-ctx.Done()
	return nil
}

func runKafkaRelay(ctx context.Context, log *slog.Logger) error {
	publisher, err := kafka.New(kafka.Config{URL: os.Getenv("BROKER_URL"), Logger: log})
	if err != nil {
		return err
	}
	defer publisher.Close()

	return relayTo(ctx, log, publisher)
}

func runKafkaConsumer(ctx context.Context, log *slog.Logger) error {
	options := kafkaOptions(os.Getenv("BROKER_URL"))
	return withReceiver(ctx, log, func(r *forward.Receiver) error { return consumer.RunKafka(ctx, options, consumerConfig(r, log)) })
}

func (s *forwardSystem) readKafka(ctx context.Context, database string) error {
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()

	dead := consumer.DeadLetterTopic(database)
	client, err := kgo.NewClient(append(kafkaOptions(s.brokerURL), kgo.ConsumeTopics(dead))...)
	if err != nil {
		return err
	}
	defer client.Close()

	for _, topic := range consumer.Topics(database) {
		committed, err := countCommitted(ctx, client, topic)
		if err != nil {
			return err
		}

		written, err := countRecords(ctx, client, topic)
		if err != nil {
			return err
		}
		s.ledger.inBroker += written - committed
	}

	left, err := countRecords(ctx, client, dead)
	if err != nil {
		return err
	}

	for left > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}

		for record := range fetches.RecordsAll() {
			s.ledger.refusals[string(record.Value)] = reasonOf(record)
			left--
		}
	}
	return nil
}

func reasonOf(record *kgo.Record) string {
	for _, header := range record.Headers {
		if header.Key == consumer.HeaderReason {
			return string(header.Value)
		}
	}
	return ""
}

func countRecords(ctx context.Context, client *kgo.Client, topic string) (count int64, err error) {
	const latest = -1

	list := kmsg.NewPtrListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for i := range int32(kafkaPartitions) {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition = i
		partition.Timestamp = latest
		list.Topics[0].Partitions = append(list.Topics[0].Partitions, partition)
	}

	response, err := list.RequestWith(ctx, client)
	if err != nil {
		return 0, err
	}

	for _, partition := range response.Topics[0].Partitions {
		if err := kerr.ErrorForCode(partition.ErrorCode); err != nil {
			return 0, err
		}
		count += partition.Offset
	}
	return count, nil
}

// countCommitted returns how many records a group has acknowledged. It is 0 for an unknown group.
func countCommitted(ctx context.Context, client *kgo.Client, group string) (count int64, err error) {
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Group = group
	response, err := fetch.RequestWith(ctx, client)
	if err != nil {
		return 0, err
	}

	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			count += max(0, partition.Offset)
		}
	}
	return count, nil
}
