//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
)

const (
	// stopsWithin is the documented time after which a paused or cancelled group starts no call.
	stopsWithin = 2 * time.Second
	// maxScenarios bounds the requests that pile up during an outage.
	maxScenarios = 40
)

var errRejected = errors.New("rejected")

// stop is the period in which a group's jobs must not be sent. Only a resumed pause has an end.
type stop struct{ from, to time.Time }

func (s stop) covers(t time.Time) bool {
	return !s.from.IsZero() && t.After(s.from) && (s.to.IsZero() || t.Before(s.to))
}

// bookingCallers run the scenarios over HTTP, Go and SQL. They repeat each request until it succeeds.
type bookingCallers struct {
	*callers
	pool  *pgxpool.Pool
	stops []stop // by scenario
}

// addScenarios assigns the first jobs requests to scenarios.
func (s *system) addScenarios(jobs int) {
	s.callers.scenarios = jobs / scenarioSize
	s.callers.workload = s.runScenarios
	s.callers.next = jobs
	s.gateway.scenarios = s.callers.scenarios
}

// runScenarios is the workload of the booking day. It gives up if no scenario ends for too long. A deadline for all would
// abandon paused groups on a slow machine, where digests wait behind the main run's backlog.
func (s *system) runScenarios(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	patience := s.cfg.For + s.cfg.Settle
	stalled := time.AfterFunc(patience, cancel)
	defer stalled.Stop()

	pool, err := pgxpool.New(ctx, urlAt(s.api.link.Addr())+"&pool_max_conns=16")
	if err != nil {
		s.problem("connect: %v", err)
		return
	}
	defer pool.Close()

	s.stops = make([]stop, s.callers.scenarios)
	c := bookingCallers{s.callers, pool, s.stops}
	var all sync.WaitGroup
	slots := make(chan struct{}, maxScenarios)

	for n := range c.scenarios {
		pause(ctx, time.Until(c.began.Add(s.cfg.For*time.Duration(n)/time.Duration(c.scenarios))))
		slots <- struct{}{}

		all.Go(func() {
			c.runScenario(ctx, n)
			stalled.Reset(patience)
			<-slots
		})
	}

	all.Wait()
}

func (c bookingCallers) runScenario(ctx context.Context, n int) {
	first := n * scenarioSize
	second := n*scenarioSize + waveSize
	began := time.Now()
	c.wave(ctx, first)
	jitter := time.Duration(rand.New(rand.NewPCG(c.seed, uint64(n))).Int64N(int64(2 * pollInterval)))
	pause(ctx, jitter)

	switch kind := scenarioOf(first); kind {
	case movedReminder:
		c.wave(ctx, second)
		c.stops[n].from = time.Now()
	case resumedCampaign, cancelledCampaign:
		c.changeGroup(ctx, groupOf(first), "pause")
		c.stops[n].from = time.Now()
		c.wave(ctx, second)

		if kind == cancelledCampaign {
			pause(ctx, pollInterval)
			c.changeGroup(ctx, groupOf(first), "cancel")
			return
		}

		pause(ctx, stopsWithin+time.Second)
		c.stops[n].to = time.Now()
		c.changeGroup(ctx, groupOf(first), "resume")
	case commentDigest:
		pause(ctx, time.Until(began.Add(digestWindow-pollInterval+jitter)))
		c.cancelJob(ctx, first)
		c.wave(ctx, second)
	default:
		c.wave(ctx, second)
	}
}

func (c bookingCallers) wave(ctx context.Context, first int) {
	var all sync.WaitGroup
	for i := first; i < first+waveSize; i++ {
		c.note([]int{i}, func(w *wish) { w.sent = true })
		all.Go(func() {
			c.retry(ctx, key(i), func(ctx context.Context) error {
				id, err := c.submit(ctx, i)
				if err == nil {
					c.accept([]int{i}, []uuid.UUID{id})
				}
				return err
			})
		})
	}

	all.Wait()
}

func (c bookingCallers) retry(ctx context.Context, what string, do func(context.Context) error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, c.patience)
		err := do(attempt)
		cancel()

		switch {
		case err == nil:
			return
		case ctx.Err() != nil, errors.Is(err, errRejected), errors.Is(err, notifyq.ErrInvalid), errors.Is(err, notifyq.ErrKeyReused):
			c.problem("%s: %v", what, err)
			return
		}

		c.lost.Add(1)
		pause(ctx, pollInterval)
	}
}

func commitsLate(i int) bool {
	return scenarioOf(i) == commentDigest && i%scenarioSize == scenarioSize-1
}

func (c bookingCallers) submit(ctx context.Context, i int) (uuid.UUID, error) {
	switch {
	case i%3 == 0 || commitsLate(i):
		return c.submitSQL(ctx, i)
	case i%3 == 1:
		job, err := c.library(ctx, c.at(i).notification())
		return job.ID, err
	default:
		response, err := c.post(ctx, "/notifications", c.at(i).body())
		return idIn(response), err
	}
}

func (c bookingCallers) submitSQL(ctx context.Context, i int) (id uuid.UUID, err error) {
	r := c.at(i)
	err = pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
		var detail *string
		err := tx.QueryRow(ctx, `select id, coalesce(detail, error) from notifyq.try_schedule_json($1)`, r.body()).Scan(&id, &detail)

		if detail != nil {
			return fmt.Errorf("%w: %s", errRejected, *detail)
		}

		// A late item commits after the digest of the previous item with its key was built.
		for built := !commitsLate(i); err == nil && !built; {
			pause(ctx, pollInterval)
			err = tx.QueryRow(ctx, `
				select exists (select from notifyq.notifications where tenant = '' and idempotency_key = $1 and digest_id is not null)`,
				key(i-2)).Scan(&built)
		}
		return err
	})

	return id, err
}

func (c bookingCallers) changeGroup(ctx context.Context, group, action string) {
	c.retry(ctx, action+" "+group, func(ctx context.Context) error {
		_, err := c.post(ctx, "/groups/"+group+"/"+action+"?noTenant=true", "{}")
		return err
	})
}

func (c bookingCallers) post(ctx context.Context, path, body string) ([]byte, error) {
	status, response, err := c.ask(ctx, http.MethodPost, path, body)
	switch {
	case c.retryable(status):
		err = fmt.Errorf("status %d: %.300s", status, response)
	case status >= 300:
		err = fmt.Errorf("%w with %d: %.300s", errRejected, status, response)
	}
	return response, err
}
