package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
)

// OutcomesParams selects the time series returned by [Client.Outcomes]. The zero value selects the last three hours in
// one-minute steps.
type OutcomesParams struct {
	Since, Until time.Time     // Until defaults to now, and Since to three hours before Until
	Step         time.Duration // whole minutes, default 1; the range can have at most 1,500 steps
	Channel      Channel       // empty means all channels
}

// Outcomes counts a channel's delivery results in one time step. Workers flush their counts every 10 s, so the
// latest minute is incomplete and a crashed worker loses its last counts. Jobs that finish without an attempt, such as
// expired jobs, are not counted.
type Outcomes struct {
	At      time.Time // start of the step
	Channel Channel
	// Retried counts failed attempts whose jobs were scheduled for a retry.
	Sent, Retried, Failed, DeadLettered int
	// MeanLate and MostLate are the mean and maximum delay between the due time and the start of delivery.
	MeanLate, MostLate time.Duration
}

// The maximum number of steps and the default time range of Outcomes.
const (
	maxOutcomesSteps = 1500
	outcomesSpan     = 3 * time.Hour
)

// Outcomes returns a time series of delivery results and latency, ordered by time and channel. Data is kept for eight
// days. Steps are aligned to 2000-01-01 UTC, and empty steps are omitted. A tenant-scoped client gets [ErrInvalid].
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

// check validates p against the local clock. The query itself uses the database clock.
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
