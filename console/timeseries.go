package console

import (
	"fmt"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// The range is long enough to show when a problem started, and the step keeps points distinct on a phone.
const (
	seriesSpan = 3 * time.Hour
	seriesStep = 5 * time.Minute
	// The size of the SVG viewBox.
	chartWidth, chartHeight = 360, 60
)

// timeSeries holds the chart data for one channel.
type timeSeries struct {
	Channel      notifyq.Channel
	Sent, Failed int // attempts, not jobs
	MostLate     time.Duration

	sent, failed, late []float64
}

// seriesByChannel groups outcomes by channel. Steps without outcomes are zero.
func seriesByChannel(outcomes []notifyq.Outcomes, now time.Time) (all []*timeSeries) {
	places, steps := map[notifyq.Channel]*timeSeries{}, int(seriesSpan/seriesStep) // excludes the current, incomplete step
	begin := now.Truncate(seriesStep).Add(-seriesSpan)
	for i := range outcomes {
		o := &outcomes[i]
		step := int(o.At.Sub(begin) / seriesStep)
		if o.At.Before(begin) || step >= steps {
			continue
		}
		c := places[o.Channel]
		if c == nil {
			c = &timeSeries{Channel: o.Channel, sent: make([]float64, steps), failed: make([]float64, steps), late: make([]float64, steps)}
			places[o.Channel], all = c, append(all, c)
		}
		failed := o.Retried + o.Failed + o.DeadLettered
		c.Sent, c.Failed, c.MostLate = c.Sent+o.Sent, c.Failed+failed, max(c.MostLate, o.MostLate)
		c.sent[step], c.failed[step], c.late[step] = float64(o.Sent), float64(failed), o.MostLate.Seconds()
	}
	return all
}

// SentLine, FailedLine and LateLine return SVG polyline points. The first two share a scale.
func (c *timeSeries) SentLine() string   { return line(c.sent, c.peak()) }
func (c *timeSeries) FailedLine() string { return line(c.failed, c.peak()) }
func (c *timeSeries) LateLine() string   { return line(c.late, c.MostLate.Seconds()) }

// Peak returns the highest sent or failed count in any step.
func (c *timeSeries) Peak() int { return int(c.peak()) }

func (c *timeSeries) peak() (peak float64) {
	for i := range c.sent {
		peak = max(peak, c.sent[i], c.failed[i])
	}
	return peak
}

func line(values []float64, peak float64) string {
	points := make([]string, len(values))
	for i, value := range values {
		x := float64(i) * chartWidth / float64(len(values)-1)
		points[i] = fmt.Sprintf("%.0f,%.1f", x, chartHeight-1-value/max(peak, 1e-9)*(chartHeight-3))
	}
	return strings.Join(points, " ")
}
