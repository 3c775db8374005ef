package cli

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// problem is an answer of the API that is none, or that there was none.
type problem struct {
	status       int // 0: no answer
	code, detail string
	current      string // the status of the job that is the reason
	errors       []fieldError
	retryAfter   string
	route        string
	client       *client
}

type fieldError struct{ Field, Rule string }

// Error is a line that says what to do.
func (p *problem) Error() string {
	switch {
	case p.status == 0:
		return p.detail
	case p.status == http.StatusUnauthorized && p.client.key == "":
		return "the API wants a key: put one into " + envKey + ", or into a file for -key-file"
	case p.status == http.StatusUnauthorized:
		return "the API does not know the key in " + p.client.keyFrom + ": it is mistyped, was revoked, or has ended"
	case p.code == "missing_scope":
		return strings.TrimSuffix(p.detail, ".") + ": take a key that has it (now: " + p.client.keyFrom + ")"
	case p.code == "tenant_key":
		return "this concerns all tenants, and the key in " + p.client.keyFrom + " is bound to one: take a key of the tenant *"
	case p.code == "":
		return fmt.Sprintf("%s answers %d %s, and not as notifyq-api does: is it the API's address?", p.client.base, p.status, http.StatusText(p.status))
	case len(p.errors) > 0:
		rules := make([]string, len(p.errors))
		for i, e := range p.errors {
			rules[i] = e.Field + " " + e.Rule
		}
		return strings.Join(rules, "; ")
	case p.current != "":
		return "it is " + p.current + ". " + p.detail
	case p.retryAfter != "":
		return p.detail + " (in " + p.retryAfter + " s)"
	default:
		return p.detail
	}
}

func (p *problem) exitCode() int {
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

// temporary tells what may be over when it is asked again.
func (p *problem) temporary() bool {
	return p.status == 0 || p.status == http.StatusTooManyRequests || p.status >= http.StatusInternalServerError
}

func isTemporary(err error) bool {
	var p *problem
	return errors.As(err, &p) && p.temporary()
}

func hasStatus(err error, any ...int) bool {
	var p *problem
	if errors.As(err, &p) {
		for _, status := range any {
			if p.status == status {
				return true
			}
		}
	}
	return false
}

// isOlder tells that the API does not have a route. It can't be a name that is unknown: such a route has none.
func isOlder(err error) bool {
	return hasStatus(err, http.StatusNotFound, http.StatusMethodNotAllowed)
}

// needs explains an error of a route that came later than others.
func needs(err error) error {
	var p *problem
	if isOlder(err) && errors.As(err, &p) {
		return &failure{exitFailed, "the API at " + p.client.base.String() + " has no " + p.route + ": it must be notifyq-api, at least as new as this program (notifyq -version)"}
	}
	return err
}
