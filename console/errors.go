package console

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/errormap"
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

// explain returns the message for err, and logs the server's faults.
func (req *request) explain(err error) *pageError {
	page := req.explainToOperator(err)
	if req.isPortal() {
		return explainToCustomer(err, page)
	}
	return page
}

func (req *request) explainToOperator(err error) *pageError {
	if page, ok := errors.AsType[*pageError](err); ok {
		return page
	}
	if missing := notFoundBySection[req.section()]; missing != nil && errors.Is(err, notifyq.ErrNotFound) {
		return missing
	}

	m := errormap.Of(err)
	page := &pageError{status: m.Status, title: m.Title, Do: strings.TrimPrefix(m.Detail, m.Title+". ")} // the page shows both
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		if invalid.Field == "Reason" {
			return errLongReason
		}
		page.Do = invalid.Field + ": " + invalid.Rule
	}

	if m.IsServerFault() {
		req.options.Logger.Error("console.failed", "path", req.r.Pattern, "error", err)
		page.Do += " See the service logs for details."
	}
	return page
}

// notFoundBySection names what ErrNotFound means on the pages that are about one kind of thing. Others use replaceNotFound.
var notFoundBySection = map[string]*pageError{
	"jobs": errNoJob,
	"groups": {
		status: http.StatusNotFound,
		title:  "Group not found",
		Do:     "Check its name and tenant. Its jobs may have been deleted after their retention period.",
	},
	"tenants": {
		status: http.StatusNotFound,
		title:  "Tenant not found",
		Do:     "Check its name. It may have been purged.",
	},
}

// section returns the first segment of the path.
func (req *request) section() string {
	section, _, _ := strings.Cut(strings.TrimPrefix(req.r.URL.Path, "/"), "/")
	return section
}

func isInvalid(err error) bool { return errors.Is(err, notifyq.ErrInvalid) }

// replaceNotFound replaces ErrNotFound with a more specific error.
func replaceNotFound(err error, what *pageError) error {
	if errors.Is(err, notifyq.ErrNotFound) {
		return what
	}
	return err
}
