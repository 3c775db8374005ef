package kafka

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/routing"
)

// startRequest sends a mixed relay's request, which the settings map to the topic mapped.
func (p *Publisher) startRequest(ctx context.Context, e notifyq.Event, request *routing.Request, mapped string) (notifyq.Pending, error) {
	if p.settings.mapping.namesRequests(e.Topic) {
		return p.start(ctx, e, mapped)
	}
	if p.renames(e, request) {
		request.Misroute(routing.Renamed)
		return p.start(ctx, e, mapped)
	}

	usable, err := p.ownTopics.Choose(ctx, request)
	if notifyq.IsUnavailable(err) {
		return nil, err
	}
	if err != nil {
		return nil, notifyq.NotSent(fmt.Errorf("kafka: cannot look up the topic of a forwarded request: %w", err))
	}
	if !usable {
		return p.start(ctx, e, mapped)
	}

	own, err := p.start(ctx, e, e.Topic)
	if err != nil {
		return nil, err
	}
	return &requestAttempt{publisher: p, own: own, event: e, request: request, mapped: mapped}, nil
}

// renames reports whether the application's code has chosen a topic for this request.
func (p *Publisher) renames(e notifyq.Event, request *routing.Request) bool {
	if e.Topic != request.Topic {
		return true
	}

	return routing.SinglesOut(e.Topic, func(topic string) string {
		e.Topic = topic
		return p.settings.topicOf(e)
	})
}

// lookUpTopic finds out whether a topic exists, and whether the login may write to it. It does not create the topic.
func (c *cluster) lookUpTopic(ctx context.Context, name string, _ bool) (routing.Cause, error) {
	described, err := c.describe(ctx, []string{name})
	if err != nil {
		return routing.None, notifyq.Unavailable(err)
	}

	topic, ok := described[name]
	if !ok {
		return routing.None, errors.New("the broker's answer omits it")
	}

	err = kerr.ErrorForCode(topic.ErrorCode)
	switch {
	case isMissingTopic(err):
		return routing.Missing, nil
	case errors.Is(err, kerr.TopicAuthorizationFailed), err == nil && isReadOnly(topic):
		return routing.Forbidden, nil
	default:
		return routing.None, err
	}
}

// isReadOnly is false if the broker does not list the login's operations. A list has Describe, or the topic would be hidden.
func isReadOnly(topic kmsg.MetadataResponseTopic) bool {
	allows := func(operation kmsg.ACLOperation) bool { return topic.AuthorizedOperations&(1<<operation) != 0 }
	return allows(kmsg.ACLOperationDescribe) && !allows(kmsg.ACLOperationWrite)
}

// requestAttempt takes the mapped topic after all if the broker forbids the write. Not every broker tells that in advance.
type requestAttempt struct {
	publisher *Publisher
	own       notifyq.Pending
	event     notifyq.Event
	request   *routing.Request
	mapped    string
}

func (a *requestAttempt) Wait(ctx context.Context) error {
	err := a.own.Wait(ctx)
	if !errors.Is(err, errForbidden) || a.request.AwaitsPermission() {
		return err
	}

	a.request.Misroute(routing.Forbidden)
	pending, err := a.publisher.start(ctx, a.event, a.mapped)
	if err != nil {
		return err
	}
	return pending.Wait(ctx)
}
