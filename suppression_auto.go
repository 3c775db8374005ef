package notifyq

import "errors"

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
