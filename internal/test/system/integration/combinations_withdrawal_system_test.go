package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// everyRedrive has the ways to redrive the given dead letters. Only the last of them may be redrivable.
var everyRedrive = map[string]func(s *stage, dead []uuid.UUID){
	"Redrive": func(s *stage, dead []uuid.UUID) {
		for _, id := range dead[:len(dead)-1] {
			assert.ErrorIs(s.t, errorOf(s.client.Redrive(s.t.Context(), id, operator)), notifyq.ErrNotRedrivable)
		}
		s.ok(errorOf(s.client.Redrive(s.t.Context(), dead[len(dead)-1], operator)))
	},
	"RedriveMany": func(s *stage, _ []uuid.UUID) {
		done, err := s.client.RedriveMany(s.t.Context(), notifyq.RedriveParams{})
		s.ok(err)
		assert.Equal(s.t, notifyq.Redriven{Retried: 1}, done)
	},
	"StartRedrive": func(s *stage, dead []uuid.UUID) { // which Health recommends
		s.ok(errorOf(s.client.StartRedrive(s.t.Context(), notifyq.StartRedriveParams{})))
		w := s.startWorker()
		s.await(dead[len(dead)-1], notifyq.StatusSent)
		s.ok(w.stop())
	},
}

// requireOnlyUnrelatedJobIsRedriven dead-letters a campaign and another job, withdraws the campaign, and redrives everything.
func (s *stage) requireOnlyUnrelatedJobIsRedriven(withdraw func(), redrive func(*stage, []uuid.UUID)) {
	s.answer("EMAIL", errNo)
	campaign, invoice := s.requests(2, inCampaign, withAttempts(1)), s.request(withAttempts(1))
	s.expectCalls(0, "EMAIL", "EMAIL", "EMAIL")
	withdraw()
	s.answer("EMAIL", nil)
	redrive(s, append(campaign, invoice))
	s.after(0)
	s.expectJob(invoice, "SENT")
	for _, id := range campaign {
		s.expectJob(id, "DEAD_LETTERED exhausted")
	}
	require.Len(s.t, s.fake.Deliveries(), 4)
}

func TestSystemRedriveDoesNotSendACancelledCampaign(t *testing.T) {
	t.Parallel()
	eachOnStage(t, everyRedrive, func(t *testing.T, s *stage, redrive func(*stage, []uuid.UUID)) {
		s.requireOnlyUnrelatedJobIsRedriven(func() {
			s.ok(errorOf(s.client.ForTenant("shop").Group("campaign").Cancel(t.Context(), operator)))
		}, redrive)
	})
}

func TestSystemRedriveDoesNotSendReplacedJobs(t *testing.T) {
	t.Parallel()
	eachOnStage(t, everyRedrive, func(_ *testing.T, s *stage, redrive func(*stage, []uuid.UUID)) {
		s.requireOnlyUnrelatedJobIsRedriven(func() {
			s.request(inCampaign, func(n *notifyq.Notification) { n.Replace, n.Delay = true, day })
		}, redrive)
	})
}

// pairState is a state of a pair whose deadline is ten minutes, and whether each kind of cancellation succeeds in it.
type pairState struct {
	mail, sms     error             // the providers' answers
	runs          []time.Duration   // the time before each run
	only          []notifyq.Channel // the channels with workers; all by default
	during        notifyq.Channel   // if set, the cancellation happens during this channel's call
	keepsFallback bool              // the category has FallbackOnUndelivered
	byID, byKey   bool
	remains       []string // the calls that follow a refused cancellation, once everything is redriven
}

func pairStates() map[string]pairState {
	busy, refused := busyFor(time.Hour), notifyq.Permanent(errNo)
	once, pastDeadline := []time.Duration{0}, []time.Duration{0, 20 * time.Minute}
	mail, sms := []notifyq.Channel{"EMAIL"}, []string{"SMS"}
	return map[string]pairState{
		"both pending":                         {byID: true, byKey: true},
		"primary retrying":                     {mail: busy, runs: once, byID: true, byKey: true},
		"primary in flight":                    {mail: refused, runs: once, only: mail, during: "EMAIL", byKey: true, remains: sms},
		"primary failed":                       {mail: refused, runs: once, only: mail, byKey: true, remains: sms},
		"primary sent":                         {runs: once},
		"primary sent, fallback kept":          {runs: once, keepsFallback: true},
		"primary failed, fallback in flight":   {mail: refused, sms: busy, runs: once, during: "SMS", byKey: true, remains: sms},
		"primary failed, fallback retrying":    {mail: refused, sms: busy, runs: once, byKey: true, remains: sms},
		"primary failed, fallback sent":        {mail: refused, runs: once},
		"both failed":                          {mail: refused, sms: refused, runs: once, remains: sms},
		"primary replaced, fallback in flight": {mail: busy, sms: busy, runs: pastDeadline, during: "SMS", byKey: true, remains: sms},
		"primary replaced, fallback retrying":  {mail: busy, sms: busy, runs: pastDeadline, byID: true, byKey: true},
		"primary replaced, fallback failed":    {mail: busy, sms: refused, runs: pastDeadline, byID: true, byKey: true},
		"primary replaced, fallback sent":      {mail: busy, runs: pastDeadline},
	}
}

// cancelPairIn cancels a pair in the given state. A cancellation must either be final, or be refused and change nothing.
func (s *stage) cancelPairIn(c pairState, succeeds bool, cancel func(primary notifyq.Job) error) {
	if c.keepsFallback {
		s.setNews(notifyq.Policy{FallbackOnUndelivered: time.Hour})
	}
	primary, fallback := s.requestPair(10 * time.Minute)
	job := s.job(primary)
	result := errNo
	for channel, err := range map[notifyq.Channel]error{"EMAIL": c.mail, "SMS": c.sms} {
		s.answers[channel] = func(notifyq.Delivery) error {
			if channel == c.during {
				result = cancel(job)
			}
			return err
		}
	}
	for _, d := range c.runs {
		s.after(d, c.only...)
	}
	if c.during == "" {
		result = cancel(job)
	}
	if succeeds {
		require.NoError(s.t, result)
		c.remains = nil
	} else {
		require.ErrorIs(s.t, result, notifyq.ErrNotCancellable)
	}

	clear(s.answers)
	called := s.after(day)
	for _, id := range []uuid.UUID{primary, fallback} {
		if _, err := s.client.Redrive(s.t.Context(), id, operator); err == nil {
			called = append(called, s.after(0)...)
		} else {
			require.ErrorIs(s.t, err, notifyq.ErrNotRedrivable)
		}
	}
	require.Equal(s.t, c.remains, called)
}

func TestSystemCancelOfAPairIsFinalOrRefused(t *testing.T) {
	t.Parallel()
	eachOnStage(t, pairStates(), func(t *testing.T, s *stage, c pairState) {
		s.cancelPairIn(c, c.byID, func(j notifyq.Job) error { return errorOf(s.client.Cancel(t.Context(), j.ID, operator)) })
	})
}

func TestSystemCancelByKeyOfAPairIsFinalOrRefused(t *testing.T) {
	t.Parallel()
	eachOnStage(t, pairStates(), func(t *testing.T, s *stage, c pairState) {
		s.cancelPairIn(c, c.byKey, func(j notifyq.Job) error {
			return errorOf(s.client.ForTenant("shop").CancelByKey(t.Context(), j.IdempotencyKey, operator))
		})
	})
}

func TestSystemJobCancelledInFlightDoesNotFailAtItsExpiry(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	id := s.request(inCampaign, func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(time.Hour) })
	s.answers["EMAIL"] = func(notifyq.Delivery) error {
		assert.NoError(t, errorOf(s.client.ForTenant("shop").Group("campaign").Cancel(t.Context(), operator)))
		return busyFor(2 * time.Hour)
	}
	s.expectCalls(0, "EMAIL")
	s.expectCalls(day)
	s.expectJob(id, "CANCELLED group_cancelled")
}
