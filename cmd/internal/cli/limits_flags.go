package cli

import (
	"errors"
	"flag"
	"math"
	"strconv"
	"strings"
	"time"
)

const secondsPerDay = 24 * 60 * 60

// limitsChange is the body of a PATCH request. The API validates the ranges.
type limitsChange struct {
	Rate    *float64                    `json:"ratePerSecond,omitempty"`
	Quotas  map[string]map[string]int64 `json:"quotas,omitempty"` // by channel and period
	Backlog *int64                      `json:"backlog,omitempty"`
	Horizon *int64                      `json:"horizonSeconds,omitempty"`
	Weight  *int64                      `json:"weight,omitempty"`
	Paused  *bool                       `json:"paused,omitempty"`
	Reason  string                      `json:"reason"`

	given bool // a flag has set a limit
}

func bindLimits(flags *flag.FlagSet) *limitsChange {
	c := &limitsChange{Quotas: map[string]map[string]int64{}}
	bind := func(name, usage, want string, parse func(text string) bool) {
		flags.Func(name, usage, func(text string) error {
			if c.given = true; !parse(strings.TrimSpace(text)) {
				return errors.New("must be " + want)
			}
			return nil
		})
	}
	integer := func(to **int64) func(string) bool {
		return func(text string) bool {
			n, err := strconv.ParseInt(text, 10, 64)
			*to = &n
			return err == nil
		}
	}
	bind("rate", "maximum `number` of notifications per second", "a number", c.setRate)
	bind("backlog", "maximum `number` of unfinished jobs", "a whole number", integer(&c.Backlog))
	bind("weight", "relative `share` of sending, from 1 to 100", "a whole number", integer(&c.Weight))
	bind("horizon", "how far ahead jobs can be scheduled, as a `duration` such as 730d", "a duration such as 12h or 730d", c.setHorizon)
	for _, period := range []string{"daily", "monthly"} {
		bind(period, period+" quota as `CHANNEL=N`; can be repeated", "CHANNEL=N, such as SMS=1000", func(text string) bool {
			return c.setQuota(period, text)
		})
	}
	return c
}

func (c *limitsChange) setRate(text string) bool {
	rate, err := strconv.ParseFloat(strings.TrimSuffix(text, "/s"), 64)
	c.Rate = &rate
	return err == nil && !math.IsNaN(rate) && !math.IsInf(rate, 0)
}

func (c *limitsChange) setHorizon(text string) bool {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseInt(days, 10, 32)
		c.Horizon = new(n * secondsPerDay)
		return err == nil
	}
	d, err := time.ParseDuration(text)
	c.Horizon = new(int64(d / time.Second))
	return err == nil && d%time.Second == 0
}

func (c *limitsChange) setQuota(period, text string) bool {
	channel, value, _ := strings.Cut(text, "=")
	n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
	if channel = strings.TrimSpace(channel); c.Quotas[channel] == nil {
		c.Quotas[channel] = map[string]int64{}
	}
	c.Quotas[channel][period] = n
	return err == nil && channel != ""
}
