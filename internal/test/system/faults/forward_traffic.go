//go:build linux

package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
)

func destinationNames() []string { return []string{"north", "south"} }

// tenantClass names one of the three tenants that each destination has.
type tenantClass string

const (
	unlimitedClass tenantClass = "unlimited"
	quotaClass     tenantClass = "quota"
	backlogClass   tenantClass = "backlog" // paused, so that its backlog stays full

	smallBacklog = 3
)

func (c tenantClass) in(database string) string { return database + "-" + string(c) }

// condition decides whether a request may become a job.
type condition string

const (
	validRequest     condition = "valid"
	expiringRequest  condition = "expiring" // an outage makes it late
	expiredRequest   condition = "expired"
	malformedRequest condition = "malformed"
)

// forwardedRequest is an entry of the ledger of -forward.
type forwardedRequest struct {
	job       forwardedJob
	class     tenantClass
	condition condition
	body      string // unique, because it has the time of writing
	committed bool
}

// forwardTraffic draws the requests of both sources, so that each repeats the other's keys.
type forwardTraffic struct {
	mu       sync.Mutex
	requests map[uuid.UUID]forwardedRequest // by event
	valid    []forwardedRequest
	err      error
}

func (t *forwardTraffic) draw(random *rand.Rand) (events []notifyq.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for range 1 + random.IntN(4) {
		req := t.next(random)
		event, err := req.event(random)
		if err != nil {
			t.err = err
			return nil
		}

		req.body = string(event.Body)
		t.requests[event.ID] = req
		if req.condition == validRequest {
			t.valid = append(t.valid, req)
		}
		events = append(events, event)
	}
	return events
}

func (t *forwardTraffic) next(random *rand.Rand) forwardedRequest {
	const recent = 20
	payload := fmt.Sprintf(`{"text":"message %d"}`, len(t.requests))

	if len(t.valid) >= recent && random.IntN(6) == 0 {
		req := t.valid[len(t.valid)-1-random.IntN(recent)]
		if random.IntN(4) == 0 {
			req.job.Payload = payload
		}
		return req
	}

	req := forwardedRequest{class: unlimitedClass, condition: validRequest}
	switch percent := random.IntN(100); {
	case percent < 25:
		req.class = quotaClass
	case percent < 30:
		req.class = backlogClass
	case percent < 35:
		req.condition = malformedRequest
	case percent < 40:
		req.condition = expiredRequest
	case percent < 50:
		req.condition = expiringRequest
	}

	database := destinationNames()[random.IntN(2)]
	req.job = forwardedJob{
		Database: database,
		Tenant:   req.class.in(database),
		Key:      fmt.Sprint("request-", len(t.requests)),
		Payload:  payload,
		Priority: notifyq.PriorityNormal,
	}
	if random.IntN(4) == 0 {
		req.job.Priority = notifyq.PriorityHigh
	}
	return req
}

func (req forwardedRequest) event(random *rand.Rand) (notifyq.Event, error) {
	n := notifyq.Notification{
		Tenant:         req.job.Tenant,
		IdempotencyKey: req.job.Key,
		Recipient:      req.job.Key + "@example.test",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(req.job.Payload),
		Priority:       req.job.Priority,
	}
	if req.condition == expiredRequest {
		n.ExpiresAt = time.Now()
	}
	if req.condition == expiringRequest {
		n.ExpiresAt = time.Now().Add(2 * time.Second)
	}

	event, err := forward.Event(req.job.Database, n)
	if err != nil {
		return notifyq.Event{}, err
	}

	event.ID = uuid.New()
	if req.condition == malformedRequest {
		// The body gets invalid JSON, an unknown member, or no recipient.
		replacement := []string{`recipient`, `"addressee"`, `"group"`}[random.IntN(3)]
		event.Body = bytes.Replace(event.Body, []byte(`"recipient"`), []byte(replacement), 1)
	}
	return event, nil
}

// of returns the requests of the transactions. The writers must have ended.
func (t *forwardTraffic) of(transactions []*transaction) (requests []forwardedRequest) {
	for _, tx := range transactions {
		for _, event := range tx.events {
			req := t.requests[event.ID]
			req.committed = tx.committed
			requests = append(requests, req)
		}
	}
	return requests
}
