// Package typo suggests the command, action or flag that a misspelled argument stands for. A suggestion contains only a
// known name, because an argument can be personal or secret.
package typo

import (
	"flag"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// Hint returns text to append to an error, such as "; did you mean status?". It is empty if word is known or resembles
// no known name.
func Hint(word string, known ...string) string {
	return hint("", word, known)
}

// FlagHint is like [Hint] for the first flag in args that flags does not define.
func FlagHint(flags *flag.FlagSet, args []string) string {
	known := []string{"help"}
	flags.VisitAll(func(f *flag.Flag) { known = append(known, f.Name) })

	for i := 0; i < len(args) && strings.HasPrefix(args[i], "-"); i++ {
		name, _, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		f := flags.Lookup(name)
		if f == nil {
			return hint("-", name, known)
		}

		if !hasValue && !isBoolean(f) {
			i++ // the value may start with a hyphen
		}
	}

	return ""
}

func isBoolean(f *flag.Flag) bool {
	value, ok := f.Value.(interface{ IsBoolFlag() bool })
	return ok && value.IsBoolFlag()
}

func hint(prefix, word string, known []string) string {
	meant := suggest.Closest(word, known)
	if meant == "" || slices.Contains(known, word) {
		return ""
	}
	return "; did you mean " + prefix + meant + "?"
}
