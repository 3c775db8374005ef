//go:build !race

package engine

import (
	"cmp"
	"flag"
	"fmt"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var (
	simDays  = flag.Int("sim.days", 10, "how many days TestGeneratedDays simulates")
	simSeed  = flag.Uint64("sim.seed", 1, "the seed of the first day")
	simMatch = flag.String("sim.match", "", "simulate only the days whose description matches this regular expression")

	simMeasure = flag.Bool("sim.measure", false, "list the days on which a figure exceeds its limit, instead of failing")
)

func TestMain(m *testing.M) {
	// The simulator allocates much and keeps little, so by default a quarter of its time goes to garbage collection.
	debug.SetGCPercent(400)
	m.Run()
}

// For 10,000 days: go test ./internal/engine -run TestGeneratedDays -v -timeout 0 -sim.days 10000 -sim.measure
func TestGeneratedDays(t *testing.T) {
	t.Parallel()
	simulateDays(t, *simSeed, *simDays)
}

// measure collects one figure over all days.
type measure []observation

type observation struct {
	value float64
	seed  uint64
}

func (m *measure) add(d *simDay, value float64) { *m = append(*m, observation{value, d.seed}) }

func (m measure) quantile(q float64) float64 { return m[int(q*float64(len(m)-1))].value }

// simReport holds the figures that the targets are about.
type simReport struct{ codes, delays, refusedLoss, slowLoss, probes, releases measure }

func simulateDays(t *testing.T, first uint64, days int) {
	exceeded := t.Errorf
	if *simMeasure {
		exceeded = t.Logf
	}
	var r simReport
	for seed := first; seed < first+uint64(days); seed++ {
		d := newSimDay(seed)
		if !regexp.MustCompile(*simMatch).MatchString(fmt.Sprint(d)) {
			continue
		}
		var healthy *simFleet
		synctest.Test(t, func(t *testing.T) { healthy = d.play(t, false) })
		synctest.Test(t, func(bubble *testing.T) { r.add(t, &d, d.play(bubble, true), healthy) }) // a failed bubble would end the run
	}
	for _, target := range []struct {
		name       string
		values     measure
		p99, worst float64
	}{
		{"seconds until a code starts", r.codes, 2, 10},
		{"seconds by which the fault delays a healthy job", r.delays, 10, 10},
		{"throughput lost next to refusals or throttling", r.refusedLoss, 0.2, 0.2},
		{"throughput lost next to slow or hanging calls", r.slowLoss, 0.6, 0.6},
		{"calls per second into a failing scope", r.probes, 3, 5},
		{"releases per job", r.releases, 3, 10},
	} {
		m := target.values
		if len(m) == 0 {
			continue
		}
		slices.SortStableFunc(m, func(a, b observation) int { return cmp.Compare(a.value, b.value) })
		worst := m[len(m)-1]
		t.Logf("%s: n=%d p50=%.2f p90=%.2f p99=%.2f p99.9=%.2f max=%.2f (seed %d)",
			target.name, len(m), m.quantile(0.5), m.quantile(0.9), m.quantile(0.99), m.quantile(0.999), worst.value, worst.seed)
		if m.quantile(0.99) > target.p99 || worst.value > target.worst {
			exceeded("want p99 <= %v and max <= %v; the worst days:%s", target.p99, target.worst, m.worstDays(8))
		}
	}
}

func (m measure) worstDays(n int) string {
	var text strings.Builder
	seen := make(map[uint64]bool)
	for _, o := range slices.Backward(m) {
		if !seen[o.seed] && len(seen) < n {
			seen[o.seed] = true
			fmt.Fprintf(&text, "\n%.2f %v", o.value, newSimDay(o.seed))
		}
	}
	return text.String()
}

func (r *simReport) add(t *testing.T, d *simDay, s, healthy *simFleet) {
	backlogEnds := make(map[string]time.Time)
	for _, j := range s.all {
		if j.due.Sub(s.start) == faultStart && !d.affects(j) && j.firstCall.After(backlogEnds[j.Tenant]) {
			backlogEnds[j.Tenant] = j.firstCall
		}
	}
	for i, j := range s.all {
		// An account error is final for a job whose tenant succeeds meanwhile.
		blamed := j.ended == "refused" && d.fault == "misconfigured" &&
			(d.share < 1 || slices.Contains([]string{"message", "recipient", "destination"}, d.scope))
		if (j.sent.IsZero() && !blamed) || j.copies > 5 {
			t.Errorf("job %d is unsent (%s) after %d calls: %v", i, j.ended, j.calls, d)
			break
		}
		r.addWait(d, s, j, healthy.all[i], backlogEnds[j.Tenant])
	}
	r.releases.add(d, float64(s.released)/float64(len(s.all)+100*d.workers))
	if (d.fault == "error" || d.fault == "misconfigured") && d.share == 1 && d.load == "saturated" && d.scope != "message" && d.scope != "worker" {
		r.probes.add(d, float64(s.count(faultNoticed, faultEnd, d.affects))/(faultEnd-faultNoticed).Seconds())
	}
	if d.load == "saturated" && (d.scope == "tenant" || d.scope == "destination") {
		r.addThroughput(d, s, healthy)
	}
}

func (r *simReport) addWait(d *simDay, s *simFleet, j, unfaulted *simJob, backlogEnd time.Time) {
	due := j.due.Sub(s.start)
	switch {
	case d.affects(j) && d.scope != "worker" && (due < faultEnd || d.pausesScope()):
	case d.campaign == high && (j.Tenant == "t0" || !j.code): // it waits among healthy HIGH jobs
	case j.code:
		r.codes.add(d, j.waited().Seconds())
	case d.scope == "message" && j.Priority <= d.campaign && (!d.sorted || d.load == "saturated" || d.slows()):
		// Failures with no common attribute may cost a call each.
	case due == faultStart, d.affects(j), unfaulted.calls == 0: // the throughput figures cover the campaign
	case (d.slows() || d.share < 1) && j.Priority <= d.campaign && j.due.Before(backlogEnd):
		// Slow calls may take half of the slots, and a scope that accepts some calls keeps its turns. That delays the campaign's
		// healthy part, so a job behind it is measured from its end.
		r.delays.add(d, min(j.waited()-unfaulted.waited(), j.firstCall.Sub(backlogEnd)).Seconds())
	case j.Priority <= d.campaign && j.due.Before(backlogEnd) && unfaulted.waited() >= 5*time.Second: // it is part of a backlog anyway
	default:
		r.delays.add(d, (j.waited() - unfaulted.waited()).Seconds())
	}
}

// addThroughput compares the rate of unaffected calls, while they have a backlog, with that of all calls on the healthy
// day.
func (r *simReport) addThroughput(d *simDay, s, healthy *simFleet) {
	const until = faultNoticed + 8*time.Second
	unaffected := func(j *simJob) bool { return !d.affects(j) }
	if s.count(until, time.Hour, func(j *simJob) bool { return unaffected(j) && j.due.Sub(s.start) == faultStart }) < int(d.capacity()) {
		return
	}
	expected := healthy.count(faultNoticed, until, anyJob)
	if d.share < 1 && !d.slows() { // a scope that accepts some calls keeps its turns
		expected -= s.count(faultNoticed, until, d.affects)
	}
	loss := 1 - float64(s.count(faultNoticed, until, unaffected))/float64(expected)
	switch {
	case !d.slows():
		r.refusedLoss.add(d, loss)
	case d.concurrency <= len(d.channels): // a single slot cannot be shared
	default: // a call cannot be interrupted, so a slow one that must be tried at once adds to the campaign's half
		urgent := s.slotTime(faultNoticed, until, func(j *simJob) bool { return d.affects(j) && (j.code || j.Priority > d.campaign) })
		r.slowLoss.add(d, loss-urgent.Seconds()/(until-faultNoticed).Seconds()/float64(d.workers*(d.concurrency-len(d.channels)+1)))
	}
}
