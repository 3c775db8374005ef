package forwarding

import (
	"go/build"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq/examples/shards/consumer"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

func TestConsumerCanBeCopiedToAnotherModule(t *testing.T) {
	t.Parallel()
	pkg, err := build.ImportDir("../../../examples/shards/consumer", 0)
	require.NoError(t, err)

	for _, path := range slices.Concat(pkg.Imports, pkg.TestImports, pkg.XTestImports) {
		require.NotContains(t, strings.Split(path, "/"), "internal")
		require.NotContains(t, strings.Split(path, "/"), "examples")
	}
}

// startAccountThatRequiresSizes behaves like Synadia Cloud.
func startAccountThatRequiresSizes(t *testing.T) jetstream.JetStream {
	const accounts = `accounts { shop { jetstream { max_bytes_required: true }, users [{ user: shop, password: pw }] } }`
	path := filepath.Join(t.TempDir(), "nats.conf")
	require.NoError(t, os.WriteFile(path, []byte(accounts), 0o600))

	options, err := server.ProcessConfigFile(path)
	require.NoError(t, err)
	return connectNATS(t, startServer(t, options), nats.UserInfo("shop", "pw"))
}

func startServer(t *testing.T, options *server.Options) *server.Server {
	options.DontListen = true
	options.JetStream = true
	options.StoreDir = t.TempDir()
	options.NoLog = true
	options.NoSigs = true
	options.AuthTimeout = patience.Seconds()

	s, err := server.NewServer(options)
	require.NoError(t, err)

	s.Start()
	t.Cleanup(s.WaitForShutdown)
	t.Cleanup(s.Shutdown)
	require.True(t, s.ReadyForConnections(patience))
	return s
}

func connectNATS(t *testing.T, s *server.Server, options ...nats.Option) jetstream.JetStream {
	conn, err := nats.Connect("", append(options, nats.InProcessServer(s), nats.Timeout(patience))...)
	require.NoError(t, err)
	t.Cleanup(conn.Close)

	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(patience))
	require.NoError(t, err)
	return js
}

func streamOf(t *testing.T, js jetstream.JetStream, name string) *jetstream.StreamInfo {
	stream, err := js.Stream(t.Context(), name)
	require.NoError(t, err)
	return stream.CachedInfo()
}

func TestSetUpKeepsTheSizesOfStreams(t *testing.T) {
	t.Parallel()
	js := startAccountThatRequiresSizes(t)
	requests, deadLetters := consumer.Streams("north")
	sizes := map[string]int64{requests: 8 << 20, deadLetters: 4 << 20}
	for _, cfg := range []jetstream.StreamConfig{{Name: requests, Retention: jetstream.WorkQueuePolicy}, {Name: deadLetters}} {
		cfg.MaxBytes = sizes[cfg.Name]
		_, err := js.CreateStream(t.Context(), cfg)
		require.NoError(t, err)
	}

	require.NoError(t, consumer.SetUpNATS(t.Context(), js, "north", 1))
	for name, size := range sizes {
		require.Equal(t, size, streamOf(t, js, name).Config.MaxBytes)
	}
}

func TestSetUpAcceptsASize(t *testing.T) {
	t.Parallel()
	js := startAccountThatRequiresSizes(t)
	require.ErrorContains(t, consumer.SetUpNATS(t.Context(), js, "north", 1), "use SetUpNATSWithLimit")
	require.ErrorContains(t, consumer.SetUpNATSWithLimit(t.Context(), js, "north", 1, -1), "maxBytes")

	requests, deadLetters := consumer.Streams("north")
	for _, size := range []int64{4 << 20, 8 << 20} {
		require.NoError(t, consumer.SetUpNATSWithLimit(t.Context(), js, "north", 1, size))
		for _, name := range []string{requests, deadLetters} {
			require.Equal(t, size, streamOf(t, js, name).Config.MaxBytes)
			require.Equal(t, jetstream.DiscardNew, streamOf(t, js, name).Config.Discard, "a full stream must lose nothing")
		}
	}
}

func TestConsumerEndsWithItsConnection(t *testing.T) {
	t.Parallel()
	b := startNATS(t).(*natsBroker)
	f := newFixture(t, b)

	done := make(chan error, 1)
	go func() {
		done <- b.run(testContext(t), consumer.Config{Database: "north", Receiver: f, Logger: slog.New(slog.DiscardHandler)})
	}()

	f.publish(high, "first")
	f.await(f.stored, "first", 1)

	b.js.Conn().Close()
	require.ErrorIs(t, <-done, nats.ErrConnectionClosed)
}

// setUpKafka returns the last min.insync.replicas that was requested. The broker refuses topics with the forbidden setting.
func setUpKafka(t *testing.T, replicas int16, forbidden string) (minInSync string, err error) {
	requested := make(chan string, 100)
	cluster := kafkatest.Start(t)
	broker := cluster.Cluster
	broker.ControlKey(kmsg.CreateTopics.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		broker.KeepControl()
		response := request.ResponseKind().(*kmsg.CreateTopicsResponse)
		for _, topic := range request.(*kmsg.CreateTopicsRequest).Topics {
			configs := map[string]string{}
			for _, config := range topic.Configs {
				configs[config.Name] = *config.Value
			}
			requested <- configs["min.insync.replicas"]

			result := kmsg.CreateTopicsResponseTopic{Topic: topic.Topic}
			if configs[forbidden] != "" {
				result.ErrorCode = kerr.InvalidConfig.Code
				result.ErrorMessage = new(forbidden + " cannot be set")
			}
			response.Topics = append(response.Topics, result)
		}
		return response, nil, true
	})

	err = consumer.SetUpKafka(t.Context(), []kgo.Opt{kgo.SeedBrokers(cluster.Addrs()...)}, "north", 1, replicas)
	for len(requested) > 0 {
		minInSync = <-requested
	}
	return minInSync, err
}

func TestKafkaTopicsOutlastThePatchOfOneBroker(t *testing.T) {
	t.Parallel()
	for replicas, want := range map[int16]string{-1: "", 1: "1", 2: "1", 3: "2", 5: "3"} {
		minInSync, err := setUpKafka(t, replicas, "")
		require.NoError(t, err)
		require.Equal(t, want, minInSync, "%d replicas", replicas)
	}
}

func TestSetUpLeavesAForbiddenMinimumToTheBroker(t *testing.T) {
	t.Parallel()
	minInSync, err := setUpKafka(t, 3, "min.insync.replicas")
	require.NoError(t, err)
	require.Empty(t, minInSync)
}

func TestSetUpQuotesKafkasRefusal(t *testing.T) {
	t.Parallel()
	_, err := setUpKafka(t, 3, "retention.ms")
	require.ErrorIs(t, err, kerr.InvalidConfig)
	require.ErrorContains(t, err, "retention.ms cannot be set")
}
