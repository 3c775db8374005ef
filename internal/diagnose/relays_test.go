package diagnose

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func currentRelay(name, publisher, filter string, settings ...registration.Setting) store.Process {
	settings = append(settings, registration.New(registration.DetailsKey, false))
	p := store.Process{Role: store.RoleRelay, Name: name, Settings: settings}
	for i := range p.Settings {
		p.Settings[i].OfRelay = true
	}
	p.Settings = append(p.Settings, registration.Outbox(&registration.Relay{Topics: filter, Publisher: publisher}))
	return p
}

func TestProblemsOfRunningRelays(t *testing.T) {
	t.Parallel()
	hook := func(url string) registration.Setting { return registration.New(registration.EndpointKey, url) }
	nats := func(servers ...string) registration.Setting {
		return registration.Of(registration.Broker("NATS", servers...))[0]
	}

	type processes = []store.Process
	type codes = []notifyqtype.ProblemCode
	for name, c := range map[string]struct {
		processes processes
		want      codes
	}{
		"same custom publisher":  {processes{currentRelay("a", "p", ""), currentRelay("b", "p", "order.*")}, nil},
		"two custom publishers":  {processes{currentRelay("a", "p", "order.*"), currentRelay("b", "q", "order.paid")}, codes{notifyqtype.ProblemPublishersCompete}},
		"divided topics":         {processes{currentRelay("a", "p", "order.*"), currentRelay("b", "q", "*,-order.*")}, nil},
		"webhook and broker":     {processes{currentRelay("a", "w", "", hook("x")), currentRelay("b", "n", "", nats("x"))}, codes{notifyqtype.ProblemPublishersCompete}},
		"one server in common":   {processes{currentRelay("a", "n", "", nats("x", "y")), currentRelay("b", "wrapper", "", nats("y"))}, nil},
		"two clusters":           {processes{currentRelay("a", "n", "", nats("x")), currentRelay("b", "n", "", nats("y"))}, codes{notifyqtype.ProblemPublishersCompete}},
		"divided webhooks":       {processes{currentRelay("a", "w", "@notifyq", hook("x")), currentRelay("b", "w", "@application", hook("y"))}, nil},
		"overlapping webhooks":   {processes{currentRelay("a", "w", "@notifyq", hook("x")), currentRelay("b", "w", "", hook("y"))}, codes{notifyqtype.ProblemSettingsDiffer}},
		"a filter takes nothing": {processes{currentRelay("a", "w", "*,-*", hook("x")), currentRelay("b", "w", "", hook("y"))}, nil},
	} {
		s := healthyQueue()
		s.processes = c.processes

		var got codes
		for _, p := range s.report().Problems {
			got = append(got, p.Code)
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestUnknownProcessMayTakeAnyTopic(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.processes = []store.Process{currentRelay("a", "p", "order.*"), {Role: store.RoleWorker}}
	s.dueTopics = map[topics.Topic]time.Time{topics.Sent: now}
	require.Empty(t, s.report().Problems)
}

func TestAdviceForFailingRequestsIsNotToDiscardThem(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.retriedTopics = []store.FailedTopic{
		{Name: topics.ForwardPrefix + "north.normal", Events: 2, Repeated: 2},
		{Name: "order.paid", Events: 1, Repeated: 1},
	}

	problems := s.failingTopicProblems()
	require.Len(t, problems, 2)
	require.Contains(t, problems[0].Do, "Do not discard")
	require.Contains(t, problems[1].Do, "or discard them")
}
