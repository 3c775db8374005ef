package cli

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// apiError is an error response from the API, or a failure to reach it.
type apiError struct {
	status       int // 0 if there was no response
	code, detail string
	current      string // the job's status, for a conflict
	errors       []fieldError
	retryAfter   string
	route        string
	client       *client
}

type fieldError struct{ Field, Rule string }

// Error returns a one-line message, with a suggested fix where there is one.
func (p *apiError) Error() string {
	switch {
	case p.status == 0:
		return p.detail
	case p.status == http.StatusUnauthorized && p.client.key == "":
		return "an API key is required: set " + envKey + " or use -key-file"
	case p.status == http.StatusUnauthorized:
		return "the API rejected the key in " + p.client.keyFrom + ": it is invalid, revoked or expired"
	case p.code == "missing_scope":
		return strings.TrimSuffix(p.detail, ".") + ": use a key with that scope (the current key is in " + p.client.keyFrom + ")"
	case p.code == "tenant_key":
		return "the key in " + p.client.keyFrom + " is limited to one tenant: this command needs a key for all tenants (*)"
	case p.code == "":
		return fmt.Sprintf("unexpected response from %s (%d %s): check that the URL points to notifyq-api", p.client.base, p.status, http.StatusText(p.status))
	case len(p.errors) > 0:
		rules := make([]string, len(p.errors))
		for i, e := range p.errors {
			rules[i] = e.Field + " " + e.Rule
		}
		return strings.Join(rules, "; ")
	case p.current != "":
		return "the job is " + p.current + ". " + p.detail
	case p.retryAfter != "":
		return p.detail + " (retry in " + p.retryAfter + " s)"
	default:
		return p.detail
	}
}

func (p *apiError) exitCode() int {
	switch p.status {
	case http.StatusBadRequest:
		return exitUsage
	case http.StatusNotFound:
		return exitNotFound
	case http.StatusConflict:
		return exitForbidden
	default:
		return exitFailed
	}
}

// temporary reports whether a retry may succeed.
func (p *apiError) temporary() bool {
	return p.status == 0 || p.status == http.StatusTooManyRequests || p.status >= http.StatusInternalServerError
}

func isTemporary(err error) bool {
	var p *apiError
	return errors.As(err, &p) && p.temporary()
}

func hasStatus(err error, statuses ...int) bool {
	var p *apiError
	if errors.As(err, &p) {
		for _, status := range statuses {
			if p.status == status {
				return true
			}
		}
	}
	return false
}

// isOlder reports whether the API lacks the route. Use it only where a 404 cannot mean a missing resource.
func isOlder(err error) bool {
	return hasStatus(err, http.StatusNotFound, http.StatusMethodNotAllowed)
}

// explainMissingRoute turns the error for an unknown route into advice to upgrade the API.
func explainMissingRoute(err error) error {
	var p *apiError
	if isOlder(err) && errors.As(err, &p) {
		return &failure{exitFailed, "the API at " + p.client.base.String() + " does not support " + p.route + ": use a notifyq-api version at least as new as this CLI (notifyq -version)"}
	}
	return err
}
