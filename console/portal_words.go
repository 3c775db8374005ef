package console

import (
	"errors"
	"net/http"
	"regexp"

	"github.com/notifyq/notifyq"
)

// This file has what the portal says differently. A customer knows nothing of tenants, operators or the queue's states.

// stateWords names the final states of a delivery, in text and in URLs.
type stateWords struct{ Published, Parked string }

func (s *site) words() stateWords {
	if s.isPortal() {
		return stateWords{Published: "succeeded", Parked: "failed"}
	}
	return stateWords{Published: string(notifyq.WebhookPublished), Parked: string(notifyq.WebhookParked)}
}

// All returns the words for every state.
func (w stateWords) All() []string {
	return []string{string(notifyq.WebhookPending), w.Published, w.Parked}
}

// Badge returns the label of a state.
func (w stateWords) Badge(state notifyq.WebhookState) badge {
	switch state {
	case notifyq.WebhookPublished:
		return badge{Text: w.Published, Class: "good"}
	case notifyq.WebhookParked:
		return badge{Text: w.Parked, Class: "bad"}
	default:
		return badge{Text: string(state), Class: "open"}
	}
}

// state returns the state that a word names.
func (w stateWords) state(word string) notifyq.WebhookState {
	switch word {
	case w.Published:
		return notifyq.WebhookPublished
	case w.Parked:
		return notifyq.WebhookParked
	}
	return notifyq.WebhookState(word)
}

// errorCodes matches the start of a sender's error, as in "not_sent: webhook: no connection".
var errorCodes = regexp.MustCompile(`^[a-z_]+: (webhook: )?`)

// errorForCustomer returns an attempt's error without its codes. An error that has none is about our side, such as a crash.
func errorForCustomer(a notifyq.WebhookAttempt) string {
	if a.Error != "" && !errorCodes.MatchString(a.Error) {
		return "No details are available."
	}
	return errorCodes.ReplaceAllString(a.Error, "")
}

var (
	errOtherAccount = &pageError{
		status: http.StatusConflict,
		title:  "This page belongs to another account",
		Do:     "You may have switched accounts in another tab. Nothing was changed.",
	}
	errTooManyEndpoints = &pageError{
		status: http.StatusConflict,
		title:  "You cannot add more endpoints",
		Do:     "Your account has reached its limit. Delete an endpoint first.",
	}
)

// explainToCustomer rewords the operator's page for err. It passes on no text of the library, whose new errors would otherwise
// reach customers.
func explainToCustomer(err error, page *pageError) *pageError {
	reworded := func(title, do string) *pageError { return &pageError{status: page.status, title: title, Do: do} }

	switch {
	case page == errRefused:
		return reworded("Access denied", "Sign in, and open this page again.")
	case page == errNoPage:
		return reworded(page.title, "Check the address.")
	case page == errCrossOrigin:
		return reworded("The request was blocked", "It came from another site. Nothing was changed.")
	case errors.Is(err, page): // a form's own message
		return page
	case errors.Is(err, notifyq.ErrCapReached):
		return errTooManyEndpoints
	case errors.Is(err, notifyq.ErrTenantMoved), errors.Is(err, notifyq.ErrTenantPurging):
		return reworded("Your webhooks cannot be changed now", "Nothing was changed. Contact support if this continues.")
	case page.status >= http.StatusInternalServerError:
		return reworded("Something went wrong on our side", "Try again in a moment.")
	}
	return reworded("The request is invalid", "Go back, reload the page and try again.")
}
