//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// On the failover day, all jobs use a channel with two providers. The gateway is the secondary and logs the calls of
// both. Each provider deduplicates only its own calls, so the ledger reports a job that both accepted.
const (
	routedChannel  = notifyq.ChannelEmail
	failoverTarget = 5 * time.Second
	// primaryLatency keeps calls in flight when a worker is killed.
	primaryLatency = 100 * time.Millisecond
	// claimTime is how soon a worker is expected to claim a new code.
	claimTime = time.Second
)

type primaryProvider struct {
	gateway *gateway
	door    *door
	status  atomic.Int32

	// It refused connections and then credentials during this period.
	refusedFrom, refusedTo time.Time
}

func newPrimaryProvider(ctx context.Context, g *gateway) (p *primaryProvider, err error) {
	p = &primaryProvider{gateway: g}
	p.status.Store(http.StatusOK)

	p.door, err = newDoor(ctx, p)
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (p *primaryProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o := order{primary: true}
	if json.NewDecoder(r.Body).Decode(&o) != nil {
		return // the worker was killed
	}

	status := int(p.status.Load())
	place, _ := p.gateway.arrive(strings.TrimPrefix(r.URL.Path, "/"), o)
	p.gateway.end(place, map[int]ending{
		http.StatusOK:                  accepted,
		http.StatusUnauthorized:        blamedOnce,
		http.StatusInternalServerError: unheard,
	}[status])

	pause(r.Context(), primaryLatency)
	w.WriteHeader(status)
}

func (s *system) routeSettings(process string) []string {
	if s.primary == nil {
		return nil
	}
	return []string{"PROVIDER_EMAIL=primary_http,http", "PRIMARY_PROVIDER_URL=http://" + s.primary.door.address + "/" + process}
}

// failPrimary runs the three phases. One worker is killed just before them, with calls that the primary has accepted.
// Another is killed in each phase, and its replacement must detect the failure again.
func (s *system) failPrimary(ctx context.Context, f fault) error {
	p := s.primary
	phase := f.For / 3
	kill := func(who int) error { return s.inflict(ctx, fault{Kind: workerKilled, Who: who}) }
	err := kill(0)

	runPhase := func(who int) {
		pause(ctx, phase/3)
		err = errors.Join(err, kill(who))
		pause(ctx, phase*2/3)
	}

	p.refusedFrom = time.Now()
	reopened := make(chan error, 1)
	go func() { reopened <- p.door.shutFor(ctx, phase) }()
	p.status.Store(http.StatusUnauthorized)
	runPhase(1)
	err = errors.Join(err, <-reopened)
	runPhase(2)
	p.refusedTo = time.Now()
	p.status.Store(http.StatusInternalServerError)
	runPhase(3)
	p.status.Store(http.StatusOK)
	return err
}

// accountForRoute checks and describes how long HIGH jobs took to reach the secondary while the primary refused them.
func (s *system) accountForRoute(r *report, jobs map[uuid.UUID]entry, attempts attempts) string {
	var waits []time.Duration
	atPrimary := map[ending]int{}
	interrupted := 0
	for id, calls := range s.gateway.calls {
		for _, c := range calls {
			if c.primary {
				atPrimary[c.ending]++
			}
		}

		e := jobs[id]
		i, _ := wishOf(e.Key)
		first := slices.IndexFunc(calls, func(c call) bool { return c.ending.accepts() })
		if first < 0 || s.callers.at(i).Priority != "HIGH" ||
			e.Scheduled.Before(s.primary.refusedFrom) || e.Scheduled.After(s.primary.refusedTo) {
			continue
		}

		switch wait := calls[first].time().Sub(e.Scheduled); {
		case wait <= failoverTarget:
			if !calls[first].primary {
				waits = append(waits, wait)
			}
		case s.wasInterrupted(e, attempts[id]):
			interrupted++
		default:
			r.violate("failover", "code %s was accepted after %v; the target is %v", id, wait, failoverTarget)
		}
	}

	if atPrimary[blamedOnce] == 0 || atPrimary[unheard] == 0 {
		r.violate("failover", "the primary was not called in every phase; increase -for")
	}

	return checkWaits(r, "codes at the secondary", waits, failoverTarget) +
		fmt.Sprintf("; %d more were late after a crash or a lost response; the primary refused %d calls with 401 and accepted %d with 500",
			interrupted, atPrimary[blamedOnce], atPrimary[unheard])
}

// wasInterrupted reports whether a job had a call with an unknown outcome, or may have been leased to a killed worker.
func (s *system) wasInterrupted(e entry, failed []attempt) bool {
	for _, worker := range s.workers {
		if _, died := s.history.died(worker.name, e.Scheduled, e.Scheduled.Add(claimTime)); died {
			return true
		}
	}
	return slices.ContainsFunc(failed, func(a attempt) bool { return a.Class == "lease_expired" || a.Class == "ambiguous" })
}
