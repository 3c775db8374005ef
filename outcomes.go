package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
)

// OutcomesParams choose what Outcomes tells; the zero value means the last three hours, minute by minute.
type OutcomesParams struct {
	Since, Until time.Time     // zero: three hours before Until, and now
	Step         time.Duration // whole minutes; zero: one. There may be 1,500 steps at most
	Channel      Channel       // empty: all
}

// Outcomes is what became of a channel's deliveries in one step. Workers count them in memory and write that once a minute: the last minute is
// not complete, and that of a worker that was killed is missing. What ended without a delivery, by expiry say, is not counted.
type Outcomes struct {
	At      time.Time // the beginning of the step
	Channel Channel
	// Retried deliveries failed, and their jobs wait for another attempt.
	Sent, Retried, Failed, DeadLettered int
	// MeanLate and MostLate are how long after their due times deliveries started.
	MeanLate, MostLate time.Duration
}

// What Outcomes gives at most, and from whom it takes a beginning that is not given.
const (
	maxOutcomesSteps = 1500
	outcomesSpan     = 3 * time.Hour
)

// Outcomes tells how deliveries ended and how late they started, over the last eight days, ordered by time and channel. Steps in which nothing
// happened are left out, and a step begins where it would if they were counted from the year 2000 on, in UTC. A client made by ForTenant may not
// ask.
func (c *Client) Outcomes(ctx context.Context, p OutcomesParams) ([]Outcomes, error) {
	if err := c.checkWhole("outcomes are counted for all tenants"); err != nil {
		return nil, err
	}
	p.Step = cmp.Or(p.Step, time.Minute)
	if err := p.check(time.Now()); err != nil {
		return nil, err
	}
	var rows []store.OutcomesStep
	err := c.read(ctx, statsLimit, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		rows, err = c.store.Outcomes(ctx, from.Pool, p.Since, p.Until, p.Step, string(p.Channel))
		return true, err
	})
	if err != nil {
		return nil, databaseError("outcomes", err)
	}
	all := make([]Outcomes, len(rows))
	for i := range rows {
		r := &rows[i]
		all[i] = Outcomes{
			At: utc(r.At), Channel: Channel(r.Channel), Sent: r.Sent, Retried: r.Retried, Failed: r.Failed, DeadLettered: r.DeadLettered,
			MeanLate: r.MeanLate, MostLate: r.MostLate,
		}
	}
	return all, nil
}

// check takes this machine's word for the time: the database's decides what is returned.
func (p *OutcomesParams) check(now time.Time) error {
	if err := cmp.Or(checkTime("Since", p.Since), checkTime("Until", p.Until)); err != nil {
		return err
	}
	if p.Channel != "" {
		if err := checkChannel("Channel", p.Channel); err != nil {
			return err
		}
	}
	until := p.Until
	if until.IsZero() {
		until = now
	}
	span := outcomesSpan
	if !p.Since.IsZero() {
		span = until.Sub(p.Since)
	}
	switch {
	case p.Step < time.Minute || p.Step%time.Minute != 0:
		return invalid("Step", "must be a whole number of minutes")
	case !p.Since.IsZero() && !p.Until.IsZero() && !p.Since.Before(p.Until):
		return invalid("Until", "must be after Since")
	case span/p.Step > maxOutcomesSteps || span%p.Step != 0 && span/p.Step == maxOutcomesSteps:
		return invalid("Step", fmt.Sprintf("must divide the time range into at most %d steps", maxOutcomesSteps))
	}
	return nil
}
