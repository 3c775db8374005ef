package notifyq

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// Suppress is like [Permanent] for a definite refusal of the recipient, such as an unknown mailbox, a dead device token or
// STOP. With WorkerConfig.AutoSuppress, the worker adds the recipient to the suppression list. Do not use it for a full
// mailbox, or for an error that a wrong setting could cause. It returns nil if err is nil.
func Suppress(err error, reason SuppressionReason) error {
	if err == nil {
		return nil
	}
	return Permanent(&suppressError{err, reason})
}

// SuppressionOf returns the reason that [Suppress] attached to err. It returns "" if there is no valid reason, or if an outer
// wrapper has made err retryable.
func SuppressionOf(err error) SuppressionReason {
	if marked, ok := errors.AsType[*suppressError](err); ok && IsPermanent(err) && marked.reason.check() == nil {
		return marked.reason
	}
	return ""
}

type suppressError struct {
	error
	reason SuppressionReason
}

func (e *suppressError) Unwrap() error { return e.error }

// resultOf is engineResult with the copies that the gate dropped and the addresses to suppress.
func (w *Worker) resultOf(ctx context.Context, j *engine.Job, receipt Receipt, err error) engine.Result {
	if j.Warning != "" {
		receipt.Warning = strings.TrimSuffix(j.Warning+"; "+receipt.Warning, "; ")
	}
	r := engineResult(ctx, receipt, err)
	if !w.cfg.AutoSuppress {
		return r
	}
	if reason := SuppressionOf(err); reason != "" {
		w.suppress(&r, j, cmp.Or(suppression.Endpoint(j.Payload), j.Recipient), reason, invalidSince(err))
	} else if err == nil {
		for bounced := range strings.FieldsSeq(receipt.Bounced) {
			w.suppress(&r, j, bounced, SuppressionBounce, time.Time{})
		}
	}
	return r
}

// invalidSince returns when the vendor found the recipient invalid, or zero if its response did not include the time.
func invalidSince(err error) time.Time {
	var dated interface{ InvalidSince() time.Time }
	if errors.As(err, &dated) && checkTime("", dated.InvalidSince()) == nil {
		return dated.InvalidSince()
	}
	return time.Time{}
}

func (w *Worker) suppress(r *engine.Result, j *engine.Job, refused string, reason SuppressionReason, at time.Time) {
	if checkRecipient("", Channel(j.Channel), refused) != nil {
		return
	}
	e := store.Suppression{
		Tenant: j.Tenant, Channel: j.Channel, Address: address.Canonical(j.Channel, refused), Reason: string(reason),
		Provider: j.Provider(), Code: r.ErrorCode, JobID: j.ID, JobCategory: j.Category, CreatedAt: at,
		Automatic: true, Event: w.cfg.RecordEvents, Spelling: address.Bare(refused),
	}
	if reason == SuppressionUnsubscribe {
		e.Category = j.Category
	}
	r.Suppressions = append(r.Suppressions, e)
}
