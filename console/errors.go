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

// Retriable reports whether the same form can succeed later, or with a different reason.
func (f *pageError) Retriable() bool {
	return f == errNoReason || f == errLongReason || f.status >= http.StatusInternalServerError
}

var (
	errRefused = &pageError{
		status: http.StatusForbidden,
		title:  "Access denied",
		Do:     "Ask your administrator for access to the console.",
	}
	errNoPage = &pageError{
		status: http.StatusNotFound,
		title:  "Page not found",
		Do:     "Check the URL, or start from the overview.",
	}
	errTenantScoped = &pageError{
		status: http.StatusForbidden,
		title:  "Access denied",
		Do:     "This page requires access to all tenants.",
	}
	errReadOnly = &pageError{
		status: http.StatusForbidden,
		title:  "You have read-only access",
		Do:     "Ask an operator to make this change.",
	}
	errCrossOrigin = &pageError{
		status: http.StatusForbidden,
		title:  "Cross-origin request blocked",
		Do:     "If you submitted this form, a proxy may be rewriting the Host header. Configure it to forward the header, or add the console's origin to Options.Origins.",
	}
	errNoReason = &pageError{
		status: http.StatusBadRequest,
		title:  "A reason is required",
		Do:     "It is recorded in the audit log with your name.",
	}
	errLongReason = &pageError{
		status: http.StatusBadRequest,
		title:  "Invalid reason",
		Do:     "Enter a shorter reason on a single line.",
	}
	errNoJob = &pageError{
		status: http.StatusNotFound,
		title:  "Job not found",
		Do:     "Check the ID. The job may belong to another tenant, or may have been deleted after its retention period.",
	}
	errNoReveal = &pageError{
		status: http.StatusForbidden,
		title:  "You cannot reveal personal data",
		Do:     "Ask your administrator for access. An API key needs the reveal or operate scope.",
	}
	errNoGroup = &pageError{
		status: http.StatusNotFound,
		title:  "Failure group not found",
		Do:     "No recent failure has this error. The Failures page lists the current groups.",
	}
	errSensitive = &pageError{
		status: http.StatusForbidden,
		title:  "This job is sensitive",
		Do:     "Sensitive jobs cannot be revealed.",
	}
	errTimeout = &pageError{
		status: http.StatusServiceUnavailable,
		title:  "The database query timed out",
		Do:     "Try again in a moment.",
	}
	errDatabase = &pageError{
		status: http.StatusServiceUnavailable,
		title:  "The database request failed",
		Do:     "Try again in a moment. See the service logs for details.",
	}
)

// renderError renders the error page for err.
func (s *site) renderError(req *request, err error) {
	if errors.Is(err, context.Canceled) {
		return // the client has disconnected
	}

	page := req.explain(err)
	req.failure = nil // this page is the message
	req.render(page.status, "failure", page.title, page)
}

// explain returns the message for err, and logs an unexpected one.
func (req *request) explain(err error) *pageError {
	page := asPageError(err)
	if page == nil {
		req.options.Logger.Error("console.failed", "path", req.r.Pattern, "error", err)
		return errDatabase
	}
	return page
}

// asPageError returns the message for an expected error, or nil.
func asPageError(err error) *pageError {
	if page, ok := errors.AsType[*pageError](err); ok {
		return page
	}

	var invalid *notifyq.InvalidError
	switch {
	case errors.Is(err, notifyq.ErrNotFound):
		return errNoJob
	case errors.As(err, &invalid):
		if invalid.Field == "Reason" {
			return errLongReason
		}
		return &pageError{
			status: http.StatusBadRequest,
			title:  "Invalid input",
			Do:     invalid.Field + ": " + invalid.Rule,
		}
	case errors.Is(err, notifyq.ErrEventInFlight):
		return &pageError{
			status: http.StatusConflict,
			title:  "A relay is sending the event",
			Do:     "Try again when the attempt has ended.",
		}
	case errors.Is(err, notifyq.ErrTenantMoved):
		return &pageError{
			status: http.StatusConflict,
			title:  "The tenant has moved",
			Do:     "Repeat the action in the console of the tenant's new database.",
		}
	case isConflict(err):
		return &pageError{
			status: http.StatusConflict,
			title:  "The state has changed",
			Do:     "This action is no longer possible: " + err.Error() + ".",
		}
	case errors.Is(err, context.DeadlineExceeded):
		return errTimeout
	default:
		return nil
	}
}

func isInvalid(err error) bool { return errors.Is(err, notifyq.ErrInvalid) }

// replaceNotFound replaces ErrNotFound with a more specific error.
func replaceNotFound(err error, what *pageError) error {
	if errors.Is(err, notifyq.ErrNotFound) {
		return what
	}
	return err
}

// isConflict reports whether an action failed because the state changed after the page was loaded.
func isConflict(err error) bool {
	return errors.Is(err, notifyq.ErrNotCancellable) ||
		errors.Is(err, notifyq.ErrNotRedrivable) ||
		errors.Is(err, notifyq.ErrNotParked) ||
		errors.Is(err, notifyq.ErrNotDiscardable) ||
		errors.Is(err, notifyq.ErrRedriveOver) ||
		errors.Is(err, notifyq.ErrNotPending)
}
