// Package addresslist splits a list of email addresses.
package addresslist

import (
	"iter"
	"strings"
)

// Split splits s at each comma or semicolon that follows an address. Earlier ones belong to a display name.
func Split(s string) iter.Seq[string] {
	return func(yield func(string) bool) {
		start := 0
		quoted := false
		complete := false
		for i := 0; i < len(s); i++ {
			switch c := s[i]; {
			case c == '"':
				quoted = !quoted
			case quoted:
				if c == '\\' {
					i++
				}
			case c == '@':
				complete = complete || (i > 0 && s[i-1] != ' ') // "Ann @ Shop" is a name
			case complete && (c == ',' || c == ';'):
				if !yield(s[start:i]) {
					return
				}
				start = i + 1
				complete = false
			}
		}

		if strings.TrimSpace(s[start:]) != "" {
			yield(s[start:])
		}
	}
}
