//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// On the mixed day, half of the jobs are a campaign that arrives when the incident begins, and the others arrive steadily.
// All use one channel, and the login codes share their tenant and domain with the campaign.
const (
	// mixedLatency makes the campaign a backlog that fills the workers' slots.
	mixedLatency = 400 * time.Millisecond
	codeTarget   = 2 * time.Second
	mailTarget   = 10 * time.Second
)

// traffic is a job's role on the mixed day. Other values are healthy mail.
type traffic int

const (
	failingTenant traffic = iota
	deferringDomain
	hangingDomain
	loginCode // healthy mail within the campaign

	trafficCycle = 8
)

func trafficOf(i int) traffic { return traffic(i % trafficCycle) }

func (t traffic) treatment() treatment {
	switch t {
	case failingTenant:
		return treatment{turnedAway, http.StatusForbidden}
	case deferringDomain:
		return treatment{turnedAway, http.StatusTooManyRequests}
	case hangingDomain:
		return treatment{mood: hanging}
	default:
		return treatment{}
	}
}

// mix gives request i its role.
func (q requests) mix(i int, r request) request {
	r.Channel = notifyq.ChannelEmail
	r.Priority = "NORMAL"
	switch trafficOf(i) {
	case failingTenant:
		r.tenant = "unverified"
	case deferringDomain:
		r.Recipient = fmt.Sprintf("r%d@deferring.test", i)
	case hangingDomain:
		r.Recipient = fmt.Sprintf("r%d@hanging.test", i)
	case loginCode:
		if i >= q.campaign {
			r.Priority = "HIGH"
			r.ExpiresAt = time.Now().Add(5 * time.Minute).UTC()
		}
	}

	if i < q.campaign {
		r.Priority = "LOW"
	}
	return r
}

// scheduleMixed schedules the mixed day's jobs.
func (c *callers) scheduleMixed(ctx context.Context) {
	c.mu.Lock()
	jobs := c.wanted
	c.next = jobs
	c.mu.Unlock()

	over := time.Duration(float64(jobs) / c.rate * float64(time.Second))
	var campaign sync.WaitGroup
	defer campaign.Wait()

	campaign.Go(func() {
		pause(ctx, over/8)
		for i := 0; i < c.campaign; i += batchSize {
			c.scheduleRange(ctx, i, min(i+batchSize, c.campaign))
		}
	})

	for i := c.campaign; i < jobs; i += trafficCycle {
		pause(ctx, time.Until(c.began.Add(over/time.Duration(jobs-c.campaign)*time.Duration(i-c.campaign))))
		c.scheduleRange(ctx, i, min(i+trafficCycle, jobs))
	}
}

// scheduleRange uses the library for jobs with a tenant, because the API takes the tenant from a key and runs without keys.
func (c *callers) scheduleRange(ctx context.Context, first, end int) {
	random := rand.New(rand.NewPCG(c.seed, uint64(first)))
	var indices []int
	var bodies []string
	for i := first; i < end; i++ {
		if r := c.at(i); r.tenant == "" {
			indices = append(indices, i)
			bodies = append(bodies, r.body())
		} else {
			c.askLibrary(ctx, random, i)
		}
	}

	if len(indices) > 0 {
		c.askFor(ctx, random, "/notifications/batch", indices, `{"notifications":[`+strings.Join(bodies, ",")+`]}`)
	}
}

// accountForWaits checks and describes how long the healthy jobs outside the campaign waited for their first call.
func (s *system) accountForWaits(r *report, jobs map[uuid.UUID]entry) string {
	var codes, mails []time.Duration
	from, to := s.history.last(provider)
	for id, calls := range s.gateway.calls {
		e := jobs[id]
		i, _ := wishOf(e.Key)
		switch wait := calls[0].time().Sub(e.Scheduled); {
		case i < s.callers.campaign || e.Scheduled.Before(from) || e.Scheduled.After(to):
		case trafficOf(i) == loginCode:
			codes = append(codes, wait)
		case trafficOf(i) > loginCode:
			mails = append(mails, wait)
		}
	}

	return checkWaits(r, "login codes", codes, codeTarget) + checkWaits(r, "healthy mails", mails, mailTarget)
}

func checkWaits(r *report, what string, waits []time.Duration, target time.Duration) string {
	if len(waits) == 0 {
		r.violate("isolation", "no %s were delivered", what)
		return ""
	}

	slices.Sort(waits)
	p99 := waits[len(waits)*99/100]
	if p99 > target {
		r.violate("isolation", "%s waited %v (p99); the target is %v", what, p99, target)
	}

	return fmt.Sprintf("; %d %s waited %.2f s (median), %.2f s (p99), %.2f s (max)",
		len(waits), what, waits[len(waits)/2].Seconds(), p99.Seconds(), waits[len(waits)-1].Seconds())
}
