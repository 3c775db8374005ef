// Package traceparent validates W3C Trace Context traceparent values.
package traceparent

import "regexp"

// Header is the HTTP header name.
const Header = "Traceparent"

var form = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$`)

// Valid reports whether text has the traceparent syntax. It does not interpret the fields, so future versions pass.
func Valid(text string) bool { return form.MatchString(text) }
