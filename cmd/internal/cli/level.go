package cli

import (
	"errors"
	"strings"
)

// level is a Nagios service state. Its value is the exit code of check.
type level int

const (
	fine level = iota
	warning
	critical
	unknown
)

// worse returns the more severe level. A known critical problem outranks an incomplete check.
func worse(a, b level) level {
	if a == critical || b == critical {
		return critical
	}
	return max(a, b)
}

// UnmarshalText treats a level from a newer API as unknown.
func (l *level) UnmarshalText(text []byte) error {
	if l.Set(string(text)) != nil {
		*l = unknown
	}
	return nil
}

func (l level) String() string { return [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[l] }

func (l level) colour() colour { return [...]colour{green, yellow, red, yellow}[l] }

// Set implements flag.Value.
func (l *level) Set(text string) error {
	for known := fine; known <= critical; known++ {
		if strings.EqualFold(text, known.String()) {
			*l = known
			return nil
		}
	}
	return errors.New("must be ok, warning or critical")
}
