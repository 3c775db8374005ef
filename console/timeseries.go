package console

import (
	"time"

	"github.com/notifyq/notifyq"
)

// timeRange is a period that the overview can chart.
type timeRange struct {
	Name       string
	Label      string
	span       time.Duration
	step       time.Duration
	stepName   string        // the step in words
	tick       time.Duration // between labels on the time axis
	tickLayout string        // of those labels
}

// timeRanges lists the choices. The first is the default.
var timeRanges = []timeRange{
	{"1h", "last hour", time.Hour, time.Minute, "minute", 10 * time.Minute, "15:04"},
	{"6h", "last 6 hours", 6 * time.Hour, 5 * time.Minute, "5 minutes", time.Hour, "15:04"},
	{"24h", "last 24 hours", 24 * time.Hour, 20 * time.Minute, "20 minutes", 4 * time.Hour, "15:04"},
	{"7d", "last 7 days", 7 * 24 * time.Hour, 2 * time.Hour, "2 hours", 24 * time.Hour, "Jan 2"},
}

// start returns the start of the first step. The last step contains now.
func (r timeRange) start(now time.Time) time.Time {
	return now.UTC().Truncate(r.step).Add(r.step - r.span)
}

// tally counts delivery attempts by result.
type tally struct {
	Sent         int
	Retried      int
	Failed       int
	DeadLettered int
	lagSum       float64 // in seconds
	maxLag       float64 // in seconds
}

func (t *tally) add(o *notifyq.Outcomes) {
	t.Sent += o.Sent
	t.Retried += o.Retried
	t.Failed += o.Failed
	t.DeadLettered += o.DeadLettered
	t.lagSum += o.MeanLate.Seconds() * float64(o.Sent+o.Retried+o.Failed+o.DeadLettered)
	t.maxLag = max(t.maxLag, o.MostLate.Seconds())
}

// Attempts returns the number of attempts with any result.
func (t tally) Attempts() int { return t.Sent + t.Retried + t.Failed + t.DeadLettered }

func (t tally) meanLag() float64 { return t.lagSum / float64(max(t.Attempts(), 1)) }

// timeSeries holds a tally for each step of a range, and their total.
type timeSeries struct {
	tally
	period timeRange
	start  time.Time
	steps  []tally
}

// newTimeSeries sums the outcomes of one channel, or of all channels if channel is empty.
func newTimeSeries(outcomes []notifyq.Outcomes, channel notifyq.Channel, period timeRange, now time.Time) *timeSeries {
	s := &timeSeries{period: period, start: period.start(now), steps: make([]tally, period.span/period.step)}
	for i := range outcomes {
		o := &outcomes[i]
		otherChannel := channel != "" && o.Channel != channel
		if otherChannel || o.At.Before(s.start) {
			continue
		}

		step := min(int(o.At.Sub(s.start)/period.step), len(s.steps)-1) // the database clock may be ahead
		s.steps[step].add(o)
		s.add(o)
	}
	return s
}

func (s *timeSeries) stepStart(step int) time.Time {
	return s.start.Add(time.Duration(step) * s.period.step)
}

// peak returns the highest number of attempts in any step, and at least 1.
func (s *timeSeries) peak() float64 {
	peak := 1
	for _, t := range s.steps {
		peak = max(peak, t.Attempts())
	}
	return float64(peak)
}
