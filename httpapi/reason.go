package httpapi

import (
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// changes reports whether the endpoint is an operator action.
func (e *endpoint) changes() bool {
	return e.scope == ScopeOperate && e.op.Method != http.MethodGet
}

func (e *endpoint) takesReason() bool {
	if slices.Contains(names(e.query), "reason") {
		return true
	}
	return e.body != nil && slices.Contains(memberNames(reflect.New(reflect.TypeOf(e.body.model)).Interface()), "reason")
}

// requireReason rejects an action without a reason. A reason of the wrong type is left to the endpoint's decoder.
func requireReason(reason string, body []byte) error {
	if len(body) > 0 {
		if body[0] != '{' {
			return nil
		}
		for name, value := range members(body) {
			if value[0] == 'n' { // null is the same as absent
				continue
			}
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
		return invalidRequest("reason", "is required for operator actions on this server")
	}
	return nil
}
