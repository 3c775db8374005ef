//go:build !race

package engine

import (
	"cmp"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// A generated day is a minute of traffic with one fault, and the recovery from it.
const (
	faultStart = 5 * time.Second
	faultEnd   = 45 * time.Second
	dayEnd     = 55 * time.Second
	// faultNoticed is when the calls that ran into the fault unawares have timed out.
	faultNoticed = faultStart + simTimeout + 5*time.Second
)

type simDay struct {
	simConfig
	seed             uint64
	tenants, domains int
	callTime         time.Duration
	load             string // idle, steady or saturated
	campaign         int16  // its priority
	sorted           bool   // the affected part of the campaign comes first
	scope, fault     string
	stated           bool
	share            float64       // of the affected calls that fail
	wait             time.Duration // that a refusal asks for
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func newSimDay(seed uint64) simDay {
	r := rand.New(rand.NewPCG(seed, 2))
	d := simDay{
		seed: seed, tenants: oneOf(r, 1, 2, 5, 40), domains: oneOf(r, 1, 3, 60), stated: r.IntN(3) == 0, sorted: r.IntN(3) == 0,
		load: oneOf(r, "idle", "steady", "saturated"), campaign: oneOf[int16](r, low, low, normal, normal, high),
		scope: oneOf(r, "message", "recipient", "destination", "destination", "tenant", "tenant", "worker", "provider"),
		fault: oneOf(r, "error", "misconfigured", "throttle", "slow", "hang"),
		simConfig: simConfig{
			workers: oneOf(r, 1, 1, 1, 2, 2, 3, 5, 1+r.IntN(20)), concurrency: oneOf(r, 1, 2, 5, 10, 10, 10),
			channels: []string{"EMAIL", "SMS"}[:oneOf(r, 1, 1, 2)], lowShare: oneOf(r, 0, 0, 0, 0.2),
		},
	}
	if d.scope == "tenant" || d.campaign == high {
		d.tenants = max(d.tenants, 2)
	}
	if d.scope == "destination" {
		d.domains = max(d.domains, 3)
	}
	if d.scope == "worker" {
		d.workers = max(d.workers, 2)
	}
	// Larger fleets get slower calls, which keeps the number of jobs affordable.
	d.callTime = min(time.Duration(d.workers*d.concurrency*(15+r.IntN(30)))*time.Millisecond, 600*time.Millisecond)
	if r.IntN(5) == 0 {
		d.rate, d.sharedRate = d.capacity()/2, r.IntN(2) == 0
	}
	d.share = 1
	if seed%4 == 0 {
		d.share = oneOf(r, 1, 0.7, 0.3)
		if d.fault == "error" || d.fault == "throttle" {
			d.wait = oneOf(r, 0, time.Second, 20*time.Second, 3*time.Minute)
		}
	}
	return d
}

// capacity is the healthy fleet's calls per second.
func (d *simDay) capacity() float64 {
	return cmp.Or(d.rate, float64(d.workers*max(1, d.concurrency-len(d.channels)+1))/d.callTime.Seconds())
}

func (d *simDay) slows() bool { return d.fault == "slow" || d.fault == "hang" }

// pausesScope reports whether the affected scope rightly stays closed to new jobs after the fault has ended.
func (d *simDay) pausesScope() bool {
	refusedLogin := d.stated && d.fault == "misconfigured" && d.scope == "provider" // probed only after each cooldown
	return refusedLogin || (d.wait > time.Second && d.scope != "message" && (d.stated || d.fault == "throttle"))
}

// affects reports whether the fault applies to a job, on at least one worker.
func (d *simDay) affects(j *simJob) bool {
	switch {
	case j.Channel != "EMAIL":
		return false
	case d.scope == "message":
		return j.broken
	case d.scope == "recipient":
		return j.Recipient == "full@d0"
	case d.scope == "destination":
		return strings.HasSuffix(j.Recipient, "@d0")
	case d.scope == "tenant":
		return j.Tenant == "t0"
	}
	return true
}

// play runs the day with or without its fault.
func (d *simDay) play(t *testing.T, faulty bool) (s *simFleet) {
	limit := tokenBucket{perSecond: max(1, d.capacity()/20)}
	s = newSimFleet(t, d.seed, d.simConfig, func(worker int, j *simJob) (Result, time.Duration) {
		took := time.Duration((0.5 + s.random.Float64()) * float64(d.callTime))
		if !faulty || s.now() < faultStart || s.now() >= faultEnd || !d.affects(j) || (d.scope == "worker" && worker > 0) {
			return Result{Class: ClassSent}, took
		}
		if d.share < 1 && s.random.Float64() >= d.share {
			return Result{Class: ClassSent}, took
		}
		r := Result{Class: ClassTransient, Error: d.fault, RetryAfter: d.wait}
		switch d.fault {
		case "slow":
			return Result{Class: ClassSent}, 4*time.Second + took
		case "hang":
			return Result{Class: ClassTimeout, Error: d.fault, Unanswered: true}, simTimeout
		case "misconfigured":
			r.Class, r.NotAccepted = ClassMisconfigured, true
		case "throttle":
			r.Throttled = true
			if limit.take() {
				return Result{Class: ClassSent}, took
			}
		}
		if d.stated {
			r.Scope = statedScopes[d.scope]
		}
		return r, took
	})
	d.scheduleTraffic(s)
	s.run(dayEnd + 10*time.Second)
	if faulty {
		s.run(26 * time.Hour)
	}
	return s
}

var statedScopes = map[string]store.ScopeKind{
	"message": breaker.ScopeMessage, "recipient": store.ScopeRecipient, "destination": store.ScopeDestination,
	"tenant": store.ScopeTenant, "worker": store.ScopeProvider, "provider": store.ScopeProvider,
}

// scheduleTraffic schedules codes and invoices throughout, and a campaign when the fault begins.
func (d *simDay) scheduleTraffic(s *simFleet) {
	r := rand.New(rand.NewPCG(d.seed, 3))
	job := func(channel string, tenant, domain int, priority int16) *simJob {
		recipient := "u" + strconv.Itoa(len(s.all))
		if channel == "EMAIL" {
			recipient += "@d" + strconv.Itoa(domain)
		}
		return s.newJob(channel, "t"+strconv.Itoa(tenant), recipient, priority)
	}
	gap := map[string]float64{"idle": 8, "steady": 0.4, "saturated": 1.5}[d.load] * float64(time.Second)
	for at := time.Duration(0); at < dayEnd; at += time.Duration(r.ExpFloat64() * gap) {
		j := job(oneOf(r, d.channels...), r.IntN(d.tenants), r.IntN(d.domains), oneOf[int16](r, normal, high))
		if at == 0 {
			j.Priority = high
		}
		j.code = j.Priority == high
		s.schedule(at, j)
	}
	size := map[string]float64{"idle": oneOf[float64](r, 3, 9, 60), "steady": 6 * d.capacity(), "saturated": 45 * d.capacity()}[d.load]
	campaign := make([]*simJob, int(size))
	for i := range campaign {
		tenant, domain := r.IntN(d.tenants), r.IntN(d.domains)
		hit := (d.sorted && i < len(campaign)/3) || (!d.sorted && i%3 == 0)
		if d.campaign == high || (hit && (d.scope == "tenant" || d.scope == "recipient")) {
			tenant = 0
		}
		if hit && d.scope == "destination" {
			domain = 0
		}
		j := job("EMAIL", tenant, domain, d.campaign)
		j.broken = hit
		if hit && d.scope == "recipient" {
			j.Recipient = "full@d0"
		}
		campaign[i] = j
	}
	s.schedule(faultStart, campaign...)
}

// tokenBucket is a provider's rate limit, with a burst of one second.
type tokenBucket struct {
	perSecond, tokens float64
	at                time.Time
}

func (b *tokenBucket) take() bool {
	b.tokens, b.at = min(b.perSecond, b.tokens+b.perSecond*time.Since(b.at).Seconds()), time.Now()
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
