package console

import (
	"context"
	"errors"
	"net/http"

	"github.com/notifyq/notifyq"
)

// pageError is an error with a status code and a message for the user.
type pageError struct {
	status int
	title  string
	Do     string
}

func (f *pageError) Error() string { return f.title }

// NeedsReason reports whether the form can be resubmitted with a different reason.
func (f *pageError) NeedsReason() bool { return f == errNoReason || f == errLongReason }

var (
	errRefused      = &pageError{http.StatusForbidden, "Access denied", "Ask your administrator for access to the console."}
	errNoPage       = &pageError{http.StatusNotFound, "Page not found", "Check the URL, or start from the overview."}
	errTenantScoped = &pageError{http.StatusForbidden, "Access denied", "This page requires access to all tenants."}
	errReadOnly     = &pageError{http.StatusForbidden, "You have read-only access", "Ask an operator to make this change."}
	errCrossOrigin  = &pageError{
		http.StatusForbidden, "Cross-origin request blocked",
		"If you submitted this form, a proxy may be rewriting the Host header. Configure it to forward the header, or add the console's origin to Options.Origins.",
	}
	errNoReason   = &pageError{http.StatusBadRequest, "A reason is required", "It is recorded in the audit log with your name."}
	errLongReason = &pageError{http.StatusBadRequest, "Invalid reason", "Enter a shorter reason on a single line."}
	errNoJob      = &pageError{
		http.StatusNotFound, "Job not found",
		"Check the ID. The job may belong to another tenant, or may have been deleted after its retention period.",
	}
	errNoReveal = &pageError{http.StatusForbidden, "You cannot reveal personal data", "Ask your administrator for access. An API key needs the reveal or operate scope."}
	errNoGroup  = &pageError{
		http.StatusNotFound, "Failure group not found",
		"No recent failure has this error. The Failures page lists the current groups.",
	}
	errSensitive = &pageError{http.StatusForbidden, "This job is sensitive", "Sensitive jobs cannot be revealed."}
	errTimeout   = &pageError{http.StatusServiceUnavailable, "The database query timed out", "Try again in a moment."}
	errDatabase  = &pageError{http.StatusServiceUnavailable, "The database request failed", "Try again in a moment. See the service logs for details."}
)

// fail renders the error page for err.
func (s *site) fail(req *request, err error) {
	var known *pageError
	var invalid *notifyq.InvalidError
	switch {
	case errors.Is(err, context.Canceled):
		return // the client has disconnected
	case errors.As(err, &known):
	case errors.Is(err, notifyq.ErrNotFound):
		known = errNoJob
	case errors.As(err, &invalid) && invalid.Field == "Reason":
		known = errLongReason
	case errors.As(err, &invalid):
		known = &pageError{http.StatusBadRequest, "Invalid input", invalid.Field + ": " + invalid.Rule}
	case isConflict(err):
		known = &pageError{http.StatusConflict, "The state has changed", "This action is no longer possible: " + err.Error() + "."}
	case errors.Is(err, context.DeadlineExceeded):
		known = errTimeout
	default:
		s.options.Logger.Error("console.failed", "path", req.r.Pattern, "error", err)
		known = errDatabase
	}

	req.render(known.status, "failure", known.title, known)
}

func isInvalid(err error) bool { return errors.Is(err, notifyq.ErrInvalid) }

// missing replaces ErrNotFound with a more specific error.
func missing(err error, what *pageError) error {
	if errors.Is(err, notifyq.ErrNotFound) {
		return what
	}
	return err
}

// isConflict reports whether an action failed because the state changed after the page was loaded.
func isConflict(err error) bool {
	return errors.Is(err, notifyq.ErrNotCancellable) || errors.Is(err, notifyq.ErrNotRedrivable) || errors.Is(err, notifyq.ErrNotParked) ||
		errors.Is(err, notifyq.ErrRedriveOver) || errors.Is(err, notifyq.ErrNotPending)
}
