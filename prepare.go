package notifyq

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/policy/fallback"
	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/policy/group"
	"github.com/notifyq/notifyq/internal/policy/redrive"
	"github.com/notifyq/notifyq/internal/policy/sensitive"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// Snooze returns an error with which WorkerConfig.Prepare postpones a job, by at least a second and at most [Horizon]. That
// uses no attempt, rate limit slot or retry time. The job still fails if it expires meanwhile.
func Snooze(until time.Time) error { return &snoozeError{until} }

// Skip returns an error with which WorkerConfig.Prepare cancels a job. The reason becomes the job's Reason, truncated to
// 255 bytes. It is "skipped" by default, and for every sensitive job.
func Skip(reason string) error { return &skipError{cmp.Or(cleanText(reason, 255), "skipped")} }

type snoozeError struct{ until time.Time }

func (e *snoozeError) Error() string { return "snoozed until " + e.until.UTC().Format(time.RFC3339) }

type skipError struct{ reason string }

func (e *skipError) Error() string { return "skipped: " + e.reason }

// prepare calls the Prepare hook.
func (w *Worker) prepare(ctx context.Context, j *engine.Job) engine.Prepared {
	given := deliveryOf(j)
	d := given
	items, err := digestItems(j.Claimed)
	if err == nil {
		d.DigestKey, d.Items = j.DigestKey, items
		err = w.cfg.Prepare(ctx, &d)
	}
	var snooze *snoozeError
	var skip *skipError
	switch {
	case errors.As(err, &snooze):
		delay := min(max(time.Until(snooze.until), time.Second), Horizon)
		return engine.Prepared{Verdict: gate.Verdict{Action: gate.Wait, Reason: store.WaitsForSnooze, Delay: delay}}
	case errors.As(err, &skip) && j.Sensitive:
		return engine.Prepared{Verdict: gate.Verdict{Action: gate.Cancel, Reason: "skipped"}}
	case errors.As(err, &skip):
		return engine.Prepared{Verdict: gate.Verdict{Action: gate.Cancel, Reason: skip.reason}}
	case err != nil:
	case d.Recipient != given.Recipient || d.Channel != given.Channel || d.Tenant != given.Tenant || d.Key != given.Key:
		err = Permanent(errors.New("the hook must change only the payload")) // limits were applied to the stored values
	default:
		return engine.Prepared{Payload: d.Payload}
	}
	r := engine.Result{Class: engine.ClassTransient, Error: cleanError("prepare: " + err.Error()), ErrorCode: cleanText(CodeOf(err), 64)}
	if r.RetryAfter, _ = RetryDelay(err); IsPermanent(err) {
		r.Class = engine.ClassPermanent
	}
	if j.Sensitive {
		r.Error = "prepare: " + engine.Withheld
	}
	return engine.Prepared{Failure: &r}
}

// checks returns the stored rules of the pre-send gate, in the order in which they apply.
func (w *Worker) checks(pool, lookups *pgxpool.Pool) gate.Checks {
	return gate.Checks{
		w.reportCheck(pool),
		group.Check{Store: w.store, Pool: pool},
		sensitive.Check{},
		suppression.Check{Store: w.store, Pool: lookups, Canonical: address.Canonical},
		digest.Check{Store: w.store, Pool: pool, Wake: func() { w.engine.Load().Wake() }},
		&category.Check{
			Store: w.store, Pool: pool, Logger: w.cfg.Logger, Advanced: testmode.Get(&w.cfg).Advanced,
			UnsubscribeURL: w.cfg.UnsubscribeURL, Canonical: address.Canonical,
		},
		fallback.Check{Store: w.store, Pool: pool}, // after quiet hours, because it cancels the primary
		redrive.Check{Store: w.store, Pool: pool},
	}
}
