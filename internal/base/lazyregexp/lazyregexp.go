// Package lazyregexp compiles a pattern on its first use. A large repeat count, such as {1,255}, takes hundreds of kilobytes
// once compiled, and most programs use few of our patterns.
package lazyregexp

import (
	"regexp"
	"sync"
)

// Regexp returns the compiled pattern.
type Regexp func() *regexp.Regexp

// New is like regexp.MustCompile, but an invalid pattern panics on its first use.
func New(pattern string) Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// MatchString reports whether s contains a match.
func (r Regexp) MatchString(s string) bool { return r().MatchString(s) }
