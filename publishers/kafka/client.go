package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	// requestTimeout is the client's default.
	requestTimeout = 10 * time.Second

	// flushTimeout is how long a replaced client can finish its healthy partitions.
	flushTimeout = time.Second

	// A relay has at most 64 MiB in flight. The rest is for records that outlive their attempts.
	maxBufferedBytes   = 512 << 20
	maxBufferedRecords = 1 << 20
)

// partitioner hashes keys as the Java client does.
func partitioner() kgo.Partitioner { return kgo.StickyKeyPartitioner(nil) }

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

func (s *settings) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: s.requestTimeout}
	if s.tls == nil {
		return dialer.DialContext(ctx, network, address)
	}
	return (&tls.Dialer{NetDialer: dialer, Config: s.currentTLS()}).DialContext(ctx, network, address)
}

// newClient returns a client that connects on its first use.
func (s *settings) newClient(dial dialFunc, brokers ...string) (*kgo.Client, error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(brokers...),
		kgo.Dialer(dial),
		kgo.RequestTimeoutOverhead(s.requestTimeout),
		kgo.ClientID("notifyq"),
		kgo.DisableClientMetrics(),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.RecordPartitioner(partitioner()),
		kgo.ProducerBatchMaxBytes(s.limits.batchBytes),
		kgo.BrokerMaxWriteBytes(s.limits.requestBytes),
		kgo.MaxBufferedBytes(maxBufferedBytes),
		kgo.MaxBufferedRecords(maxBufferedRecords),

		// Not every consumer can read the client's default, Snappy.
		kgo.ProducerBatchCompression(kgo.NoCompression()),

		// An ordered key sends one event at a time, so the default of 10 ms would limit it to 100 a second.
		kgo.ProducerLinger(0),

		// By default, each of these can delay recovery by 5 s.
		kgo.MetadataMinAge(500 * time.Millisecond),
		kgo.RetryBackoffFn(func(failures int) time.Duration {
			return timing.Jitter(time.Duration(min(failures+1, 10))*100*time.Millisecond, rand.Float64())
		}),
	}

	if s.sasl != nil {
		options = append(options, kgo.SASL(s.sasl))
	}

	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}
	return client, nil
}

// producer holds a client that can be replaced. That is the safe way to drop records that may have been sent, because the next
// client has a new producer ID.
type producer struct {
	cluster *cluster
	dial    dialFunc
	closing sync.WaitGroup

	mu     sync.Mutex
	client *kgo.Client // nil until it is needed
	seed   string
	closed bool
}

func (p *producer) current() (*kgo.Client, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return nil, errClosed
	}

	// A client keeps asking its seeds in turn, so a silent one would delay new topics and leaders by 10 s.
	seed := p.cluster.lastAnswered()

	var err error
	switch {
	case p.client == nil:
		p.client, err = p.cluster.settings.newClient(p.dial, seed)
	case p.seed != seed:
		err = p.client.UpdateSeedBrokers(seed)
	}

	p.seed = seed
	return p.client, err
}

// needsNewClient reports whether client would repeat err after its cause is gone. It remembers the ID of a deleted topic, and
// that it was refused a producer ID.
func needsNewClient(ctx context.Context, client *kgo.Client, err error) bool {
	if errors.Is(err, kerr.UnknownTopicID) {
		return true
	}

	refusal, ok := errors.AsType[*kerr.Error](err)
	if !ok {
		return false
	}

	_, _, err = client.ProducerID(ctx)
	return errors.Is(err, refusal)
}

// replace closes client in the background, unless it has already been replaced. Its remaining records fail.
func (p *producer) replace(client *kgo.Client) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.client != client {
		return
	}

	p.client = nil
	p.closing.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
		defer cancel()

		_ = client.Flush(ctx) // each record reports its own result
		client.Close()
	})
}

func (p *producer) close() {
	p.mu.Lock()
	client := p.client
	p.client = nil
	p.closed = true
	p.mu.Unlock()

	if client != nil {
		client.Close()
	}
	p.closing.Wait()
}
