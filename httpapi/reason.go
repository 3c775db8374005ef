package httpapi

import (
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// changes tells an endpoint by which operators change something. They can say why.
func (e *endpoint) changes() bool {
	return e.scope == ScopeOperate && e.op.Method != http.MethodGet
}

func (e *endpoint) takesReason() bool {
	if slices.Contains(names(e.query), "reason") {
		return true
	}
	return e.body != nil && slices.Contains(memberNames(reflect.New(reflect.TypeOf(e.body.model)).Interface()), "reason")
}

// requireReason refuses a change that does not say why. What is none at all, such as a number, is refused with the other members.
func requireReason(c *call) error {
	reason := c.query.Get("reason")
	if len(c.body) > 0 {
		if c.body[0] != '{' {
			return nil
		}
		for name, value := range members(c.body) {
			var d decoder
			switch string(name) {
			case "dryRun":
				if string(value) == "true" { // which changes nothing
					return nil
				}
			case "reason":
				if reason = d.text("reason", value); d.err() != nil {
					return nil
				}
			}
		}
	}
	if strings.TrimSpace(reason) == "" {
		return invalidRequest("reason", "must be given: this server asks why before anything is changed")
	}
	return nil
}
