package integration

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
)

func TestSystemCallerLearnsTheOutcomeOfItsKey(t *testing.T) {
	t.Parallel()
	type outcome struct{ Outcome, Reason string }
	type situation struct {
		schedule func(s *stage) []uuid.UUID
		want     outcome
	}
	eachOnStage(t, map[string]situation{
		"a digest fails": {want: outcome{"failed", "refused"}, schedule: func(s *stage) []uuid.UUID {
			s.answer("EMAIL", notifyq.Permanent(errNo))
			defer s.advance(time.Hour)
			return s.requests(2, func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Minute} })
		}},
		"a fallback rescues an order": {want: outcome{"sent", ""}, schedule: func(s *stage) []uuid.UUID {
			s.answer("EMAIL", notifyq.Permanent(errNo))
			return s.requests(1, orSMSAfter(time.Hour))
		}},
		"suppressed": {want: outcome{"cancelled", "suppressed"}, schedule: func(s *stage) []uuid.UUID {
			s.suppress("EMAIL", annMail, notifyq.SuppressionUnsubscribe)
			return s.requests(1)
		}},
		"dropped": {want: outcome{"cancelled", "category_limit"}, schedule: func(s *stage) []uuid.UUID {
			s.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: day, Drop: true}}})
			s.request()
			s.expectCalls(0, "EMAIL")
			return s.requests(1)
		}},
	}, func(t *testing.T, s *stage, c situation) {
		ids, events := c.schedule(s), &notifyqtest.Publisher{}
		s.cfg.RequestEvents, s.cfg.Publisher = true, events
		s.cfg.Relay.Topics = "*"
		s.startWorker()
		require.Eventually(t, func() bool { return len(events.Of("request.finished")) >= len(ids) }, patience, poll, "an event for each key")

		type finished struct {
			JobID          uuid.UUID
			IdempotencyKey string
			outcome
		}
		var want, got []finished
		for _, id := range ids {
			want = append(want, finished{id, s.job(id).IdempotencyKey, c.want})
		}
		for _, e := range events.Of("request.finished") {
			var body finished
			require.NoError(t, json.Unmarshal(e.Body, &body))
			got = append(got, body)
		}
		require.ElementsMatch(t, want, got)
	})
}
