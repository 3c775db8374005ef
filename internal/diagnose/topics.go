package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	maxTopicProblems = 20
	maxParkedTopics  = 5

	// A backlog is retried in turn, so it can take long until one event has failed repeatedly.
	manyFailedEvents = 1000
)

// coverage has the filters of the relays that ran in the last 30 s. It is empty if no topic can be called untaken.
type coverage []topics.Filter

func (r Reader) loadCoverage(ctx context.Context) (coverage, error) {
	processes, err := r.Store.RecentProcesses(ctx, r.Pool)
	if err != nil {
		return nil, err
	}

	var filters coverage
	ranThroughout := false
	for i := range processes {
		process := &processes[i]
		if process.Settings == nil { // it may run any relay
			return nil, nil
		}

		relay, found := relayOf(&process.Process)
		if !found {
			continue
		}

		// Nobody chose to leave the events that a default leaves, so they must not become discardable.
		if relay.defaultTopics {
			relay.topics = topics.Filter{}
		}

		filters = append(filters, relay.topics)
		if process.RanThroughout {
			ranThroughout = true
		}
	}

	if !ranThroughout {
		return nil, nil
	}
	return filters, nil
}

func (c coverage) untaken(candidates []topics.Topic) []topics.Topic {
	if len(c) == 0 {
		return nil
	}

	return slices.DeleteFunc(candidates, func(topic topics.Topic) bool {
		return slices.ContainsFunc(c, func(filter topics.Filter) bool { return filter.Takes(topic) })
	})
}

// UntakenTopics returns the topics that no relay has taken in the last 30 s, although one has been running. It examines the
// topics with the given name, or all that may have a due ordered event or request if name is empty.
func (r Reader) UntakenTopics(ctx context.Context, name string) ([]topics.Topic, error) {
	relays, err := r.loadCoverage(ctx)
	if err != nil {
		return nil, err
	}
	if len(relays) == 0 {
		return nil, nil
	}
	if name != "" {
		return relays.untaken([]topics.Topic{{Name: name}, {Name: name, Own: true}}), nil
	}

	due, err := r.Store.MayBeUntaken(ctx, r.Pool)
	if err != nil {
		return nil, err
	}
	return relays.untaken(due), nil
}

// failingTopicProblems starts with the topics that have the most failed events.
func (s *snapshot) failingTopicProblems() []notifyqtype.Problem {
	var problems []notifyqtype.Problem
	for _, topic := range largestFirst(s.retriedTopics) {
		count := topic.Repeated
		failed := "failed repeatedly"
		if count == 0 && topic.Events >= manyFailedEvents && s.now.Sub(topic.Since) >= s.LagWarning {
			count = topic.Events
			failed = "failed"
		}
		if count == 0 {
			continue
		}

		events := countNoun(count, "event")
		if topic.Capped {
			events = "at least " + events
		}

		problem := notifyqtype.Problem{
			Code:    notifyqtype.ProblemEventsFailing,
			Level:   notifyqtype.HealthWarning,
			Count:   count,
			Since:   topic.Since,
			Topic:   topic.Name,
			Error:   errorkind.Of(topic.LastError),
			Text:    fmt.Sprintf("Publishing has %s for %s of topic %q.", failed, events, topic.Name),
			Do:      "Check the webhook endpoint or message broker. Then redrive the topic's failing events, or discard them.",
			Command: "notifyq events " + shell.Join(flagWith("topic", topic.Name)...),
		}
		if problem.Error != "" {
			problem.Text += ` Last error: "` + problem.Error + `".`
		}
		if strings.HasPrefix(topic.Name, topics.ForwardPrefix) {
			problem.Do = "Check the receiving database or message broker. Do not discard requests that wait for a tenant's " +
				"backlog or cap, because they are valid and will be retried."
		}
		problems = append(problems, problem)
	}

	if omitted := len(problems) - maxTopicProblems; omitted > 0 {
		problems = problems[:maxTopicProblems]
		problems[maxTopicProblems-1].Text += " Publishing also fails for " + countNoun(omitted, "unlisted topic") + "."
	}
	return problems
}

// parkedTopicsText omits topics without an error, whose events only wait for a disabled endpoint.
func (s *snapshot) parkedTopicsText() string {
	failed := slices.DeleteFunc(largestFirst(s.parkedTopics), func(t store.FailedTopic) bool { return t.LastError == "" })

	var text strings.Builder
	for _, topic := range failed[:min(len(failed), maxParkedTopics)] {
		fmt.Fprintf(&text, ` Last error of topic %q: "%s".`, topic.Name, errorkind.Of(topic.LastError))
	}
	return text.String()
}

func largestFirst(all []store.FailedTopic) []store.FailedTopic {
	return slices.SortedFunc(slices.Values(all), func(a, b store.FailedTopic) int {
		return cmp.Or(cmp.Compare(b.Events, a.Events), cmp.Compare(a.Name, b.Name))
	})
}
