package cli

import (
	"errors"
	"strings"

	"github.com/notifyq/notifyq/internal/policy/diagnosis"
)

// level is a Nagios service state. Its value is the exit code of check.
type level diagnosis.Level

const (
	fine     = level(diagnosis.OK)
	critical = level(diagnosis.Critical)
	unknown  = critical + 1
)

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
