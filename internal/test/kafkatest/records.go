package kafkatest

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Records is like Cluster.Records for any server. The options must include kgo.SeedBrokers.
func Records(t testing.TB, topic string, options ...kgo.Opt) []*kgo.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	defaults := []kgo.Opt{
		kgo.SeedBrokers(), // removes the default address
		kgo.ConsumeTopics(topic),
		kgo.FetchMaxWait(50 * time.Millisecond),
		kgo.DisableClientMetrics(),
	}
	client, err := kgo.NewClient(append(defaults, options...)...)
	if err != nil {
		t.Fatalf("read %s: %v", topic, err)
	}
	defer client.Close()

	ends, err := endOffsets(ctx, client, topic)
	if err != nil {
		t.Fatalf("read the offsets of %s: %v", topic, err)
	}

	var records []*kgo.Record
	for len(ends) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("read %s: %v", topic, err)
		}

		for _, record := range fetches.Records() {
			records = append(records, record)
			if record.Offset+1 >= ends[record.Partition] {
				delete(ends, record.Partition)
			}
		}
	}
	return records
}

// endOffsets omits empty partitions.
func endOffsets(ctx context.Context, client *kgo.Client, topic string) (map[int32]int64, error) {
	describe := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	metadata, err := describe.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	if err := kerr.ErrorForCode(metadata.Topics[0].ErrorCode); err != nil {
		return nil, err
	}

	list := kmsg.NewListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for _, p := range metadata.Topics[0].Partitions {
		latest := kmsg.NewListOffsetsRequestTopicPartition()
		latest.Partition = p.Partition
		latest.Timestamp = -1
		list.Topics[0].Partitions = append(list.Topics[0].Partitions, latest)
	}

	offsets, err := list.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}

	ends := map[int32]int64{}
	for _, p := range offsets.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return nil, err
		}
		if p.Offset > 0 {
			ends[p.Partition] = p.Offset
		}
	}
	return ends, nil
}

// Header returns the value of a record's header, or "".
func Header(record *kgo.Record, name string) string {
	for _, header := range record.Headers {
		if header.Key == name {
			return string(header.Value)
		}
	}
	return ""
}
