package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func labels(axis []tick) (all []string) {
	for _, t := range axis {
		all = append(all, t.Text)
	}
	return all
}

func TestChartHasAxesAndIncludesTheCurrentMinute(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 31, 12, 7, 20, 0, time.UTC)
	minute := now.Truncate(time.Minute)
	s := newTimeSeries([]notifyq.Outcomes{
		{At: minute.Add(-time.Hour), Channel: "SMS", Sent: 9999},
		{At: minute.Add(-59 * time.Minute), Channel: "SMS", Sent: 1200, MeanLate: time.Second, MostLate: 7 * time.Minute},
		{At: minute, Channel: "SMS", Sent: 750, DeadLettered: 1},
		{At: minute, Channel: "EMAIL", Sent: 5},
	}, "SMS", timeRanges[0], now)

	c := s.AttemptsChart()
	require.Equal(t, []string{"0", "500", "1k", "1.5k"}, labels(c.YAxis))
	require.Equal(t, []string{"11:10", "11:20", "11:30", "11:40", "11:50", "12:00"}, labels(c.XAxis))
	require.Equal(t, "1,950 sent", c.Legend[0].Text)
	require.Len(t, c.Bars, 2)
	require.True(t, c.Bars[1].Partial)
	require.Equal(t, []segment{{"sent", 0.5, 0.5}, {"failed", 0.49, 0.01}}, c.Bars[1].Segments)
	require.Equal(t, []string{"0 min", "5 min", "10 min"}, labels(s.LagChart().YAxis))
}
