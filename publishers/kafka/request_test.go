package kafka

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/routing"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

const requestTopic = "notifyq.forward.north.normal"

// mixedRequest returns a request that a mixed relay is publishing, and a function that returns the cause of the relay's warning.
func mixedRequest(t *testing.T) (notifyq.Event, func() routing.Cause) {
	e := newEvent(requestTopic)
	monitor := routing.NewMonitor(slog.New(slog.DiscardHandler))
	t.Cleanup(monitor.Begin(e.ID, e.AttemptedAt, e.Topic).End)
	return e, func() routing.Cause {
		for _, setting := range monitor.Settings() {
			return routing.Cause(setting.Misrouting.Cause)
		}
		return routing.None
	}
}

func TestOnlyAMappingThatNamesRequestsAppliesToAMixedRelays(t *testing.T) {
	t.Parallel()
	for mapping, want := range map[string]string{
		"events":                                 requestTopic,
		"*:events":                               requestTopic,
		"notifyq.*:events":                       requestTopic,
		"order.*:events":                         requestTopic,
		"events&topic=notifyq.forward.south.*:s": requestTopic,
		"notifyq.forward*:events":                "events",
		"notifyq.forward.north.*:events":         "events",
		"events&topic=notifyq.forward.*:events":  "events",
		requestTopic + ":events":                 "events",
	} {
		t.Run(mapping, func(t *testing.T) {
			t.Parallel()
			cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events", requestTopic))

			e, warning := mixedRequest(t)
			require.NoError(t, publish(t, connect(t, cluster.URL()+"?topic="+mapping), e))
			require.Equal(t, routing.None, warning())
			requireStored(t, cluster.Records(want), e)
		})
	}
}

func TestTopicFunctionKeepsOnlyItsSpecialRuleForRequests(t *testing.T) {
	t.Parallel()
	const staging = "notifyq.staging.north.normal"
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events", requestTopic, staging))

	general := func(notifyq.Event) string { return "events" }
	e, warning := mixedRequest(t)
	require.NoError(t, publish(t, newPublisher(t, Config{URL: cluster.URL(), Topic: general}), e))
	require.Equal(t, routing.None, warning())
	requireStored(t, cluster.Records(requestTopic), e)

	special := func(e notifyq.Event) string { return strings.Replace(e.Topic, "forward", "staging", 1) }
	e, warning = mixedRequest(t)
	require.NoError(t, publish(t, newPublisher(t, Config{URL: cluster.URL(), Topic: special}), e))
	require.Equal(t, routing.Renamed, warning())
	requireStored(t, cluster.Records(staging), e)
}

func TestRequestIsMappedIfItsTopicIsForbidden(t *testing.T) {
	t.Parallel()
	for name, readable := range map[string]string{"hidden": "other", "readable": requestTopic} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := kafkatest.Start(t,
				kfake.SeedTopics(1, "events", requestTopic),
				kfake.EnableSASL(),
				kfake.EnableACLs(),
				kfake.User("PLAIN", user, password, allow(kmsg.ACLOperationWrite, "events"), allow(kmsg.ACLOperationRead, readable)),
			)
			p := connect(t, loginURL(cluster, password, "plain")+"&topic=events")

			e, warning := mixedRequest(t)
			require.NoError(t, publish(t, p, e))
			require.Equal(t, routing.Forbidden, warning())
			require.EqualValues(t, 1, cluster.PartitionInfo("events", 0).HighWatermark)

			cause, err := p.cluster.lookUpTopic(testContext(t), requestTopic, false)
			require.NoError(t, err)
			require.Equal(t, routing.Forbidden, cause, "a recheck must not clear the warning")
		})
	}
}

func TestRequestIsMappedIfOnlyTheWriteShowsThatItsTopicIsForbidden(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events", requestTopic))
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: requestTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})

	e, warning := mixedRequest(t)
	require.NoError(t, publish(t, connect(t, cluster.URL()+"?topic=events"), e))
	require.Equal(t, routing.Forbidden, warning())
	requireStored(t, cluster.Records("events"), e)
}

// A new login may connect before it has its permissions.
func TestRequestWaitsIfItsTopicBecomesForbidden(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]kmsg.Key{"at the lookup": kmsg.Metadata, "at the write": kmsg.Produce} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events", requestTopic))
			monitor := routing.NewMonitor(slog.New(slog.DiscardHandler))
			forwardWithNewLogin := func() error {
				e := newEvent(requestTopic)
				request := monitor.Begin(e.ID, e.AttemptedAt, e.Topic)
				defer request.End()

				if err := publish(t, connect(t, cluster.URL()+"?topic=events"), e); err != nil {
					return err
				}
				request.Acknowledged()
				return nil
			}
			require.NoError(t, forwardWithNewLogin())

			fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Topic: requestTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
			err := forwardWithNewLogin()
			require.ErrorIs(t, err, errForbidden)
			require.False(t, notifyq.IsPermanent(err))

			fault.Remove()
			require.NoError(t, forwardWithNewLogin())
			require.Len(t, cluster.Records(requestTopic), 2)
			require.Empty(t, cluster.Records("events"))
			require.Empty(t, monitor.Settings())
		})
	}
}

func TestRequestWaitsWhileItsLookupFails(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events", requestTopic))
	fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: requestTopic, Err: kerr.LeaderNotAvailable, Count: -1})
	p := connect(t, cluster.URL()+"?topic=events")

	e, warning := mixedRequest(t)
	err := publish(t, p, e)
	require.True(t, notifyq.IsNotSent(err), err)
	require.False(t, notifyq.IsUnavailable(err), "other topics must not pause")

	fault.Remove()
	retry(t, p, e)
	require.Equal(t, routing.None, warning())
	requireStored(t, cluster.Records(requestTopic), e)
}

func TestDeletedRequestTopicIsNoticedAndNotCreated(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events", requestTopic), kfake.AllowAutoTopicCreation())
	p := connect(t, cluster.URL()+"?topic=events")

	first, _ := mixedRequest(t)
	require.NoError(t, publish(t, p, first))
	require.NoError(t, cluster.DeleteTopic(requestTopic))

	second, warning := mixedRequest(t)
	retry(t, p, second)
	require.Equal(t, routing.Missing, warning())
	requireStored(t, cluster.Records("events"), second)
	require.Nil(t, cluster.TopicInfo(requestTopic))
}

func TestRefusalsNameTheIAMActions(t *testing.T) {
	t.Parallel()
	for refusal, actions := range map[*kerr.Error][]string{
		kerr.TopicAuthorizationFailed:   {"DescribeTopic", "WriteData"},
		kerr.ClusterAuthorizationFailed: {"Connect", "WriteDataIdempotently", "DescribeTopic", "WriteData"},
	} {
		for _, action := range actions {
			require.ErrorContains(t, topicError("orders", refusal), "kafka-cluster:"+action+" ")
		}
	}
}
