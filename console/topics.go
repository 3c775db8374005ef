package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/topics"
)

// topicTimeout limits an action on all failing events of a topic.
const topicTimeout = 15 * time.Minute

func topicURL(topic string) string { return "receivers/topic?" + url.Values{"name": {topic}}.Encode() }

func topicName(req *request) string { return req.r.URL.Query().Get("name") }

// topicPage is the template data for the failing events of a topic.
type topicPage struct {
	Topic  string
	From   string
	Next   string
	Events []parkedEvent

	Redriven notifyq.Redriven
	Discard  notifyq.DiscardedEvents
	Reason   string // of the discard
}

func (s *site) serveTopic(req *request) error { return showTopic(req.ctx(), req, topicPage{}) }

func showTopic(ctx context.Context, req *request, page topicPage) error {
	page.Topic = topicName(req)
	page.From = req.r.URL.Query().Get("from")

	if page.Topic != "" {
		found, err := req.listParked(ctx, notifyq.ParkedParams{Topic: page.Topic, Limit: parkedPerPage, Cursor: page.From})
		if err != nil {
			return err
		}

		page.Next = found.Next
		for _, event := range found.Events {
			page.Events = append(page.Events, parkedEvent{event})
		}
	}

	req.render(http.StatusOK, "topic", "Failing events", page)
	return nil
}

// onTopic runs an action that can outlast pageTimeout, and shows its result above the topic's events.
func onTopic(action func(ctx context.Context, req *request) (topicPage, error)) func(*request) error {
	return func(req *request) error {
		if topicName(req) == "" { // a redrive would select all topics
			return &notifyq.InvalidError{Field: "Topic", Rule: "must not be empty"}
		}

		ctx, cancel := context.WithTimeout(context.WithoutCancel(req.ctx()), topicTimeout)
		defer cancel()
		_ = http.NewResponseController(req.w).SetWriteDeadline(time.Now().Add(topicTimeout)) // a host's writer may not support it

		page, err := action(ctx, req)
		if err != nil {
			return err
		}
		return showTopic(ctx, req, page)
	}
}

func redriveTopic(ctx context.Context, req *request) (topicPage, error) {
	op, err := req.operation()
	if err != nil {
		return topicPage{}, err
	}

	result, err := req.client.RedriveEvents(ctx, notifyq.RedriveEventsParams{Topic: topicName(req), Operation: op})
	return topicPage{Redriven: result}, err
}

func countTopic(ctx context.Context, req *request) (topicPage, error) {
	count, err := req.client.DiscardEvents(ctx, notifyq.DiscardEventsParams{Topic: topicName(req), DryRun: true})
	return topicPage{Discard: count}, err
}

func discardTopic(ctx context.Context, req *request) (topicPage, error) {
	op, err := req.operation()
	if err != nil {
		return topicPage{}, err
	}

	result, err := req.client.DiscardEvents(ctx, notifyq.DiscardEventsParams{
		Topic:        topicName(req),
		Confirmation: req.r.PostForm.Get("confirmation"),
		Operation:    op,
	})
	if err != nil && !errors.Is(err, notifyq.ErrEventInFlight) { // the page offers to discard those
		return topicPage{}, err
	}
	return topicPage{Discard: result, Reason: op.Reason}, nil
}

func redirectToTopic(req *request) error { return req.redirect(topicURL(topicName(req))) }

// Unconfirmed returns the number of events that the page offers to discard.
func (p topicPage) Unconfirmed() int {
	if p.Discard.Discarded > 0 || p.Discard.InFlight > 0 {
		return p.Discard.InFlight
	}
	return p.Discard.Counted
}

// Noun names what the page offers to discard.
func (p topicPage) Noun() string {
	if p.Discard.ParkedOnly {
		return "parked request"
	}
	return "event"
}

// DiscardsWaiting reports whether the counted events are forwarded requests that are not parked.
func (p topicPage) DiscardsWaiting() bool {
	return !p.Discard.ParkedOnly && strings.HasPrefix(p.Topic, topics.ForwardPrefix)
}
