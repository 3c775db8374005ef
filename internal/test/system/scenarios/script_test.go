package scenarios

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A script has one step on each line:
//
//	send key=r1 to=ann channel=EMAIL answers=timeout fallback=SMS
//	run
//	report key=r1 kind=bounced
//
// A step whose target does not exist does nothing, so any subset of a script's steps is a script too.
type script []step

// A step is a verb with arguments of the form name=value, or name for a flag. A missing argument has the zero value.
type step struct {
	verb string
	args []string
}

func parseScript(text string) (s script) {
	for line := range strings.Lines(text) {
		if line, _, _ = strings.Cut(line, "#"); strings.TrimSpace(line) != "" {
			s = append(s, newStep("%s", line))
		}
	}
	return s
}

func (s script) String() string {
	var text strings.Builder
	for _, st := range s {
		fmt.Fprintln(&text, st)
	}
	return text.String()
}

// newStep parses a line. It omits the arguments whose value is empty.
func newStep(format string, values ...any) step {
	words := slices.DeleteFunc(strings.Fields(fmt.Sprintf(format, values...)), func(w string) bool { return strings.HasSuffix(w, "=") })
	return step{words[0], words[1:]}
}

func (s step) String() string { return strings.TrimSpace(s.verb + " " + strings.Join(s.args, " ")) }

func (s step) text(name string) string {
	for _, arg := range s.args {
		if n, value, _ := strings.Cut(arg, "="); n == name {
			return value
		}
	}
	return ""
}

func argName(arg string) string {
	name, _, _ := strings.Cut(arg, "=")
	return name
}

func (s step) has(name string) bool { return s.text(name) != "" || slices.Contains(s.args, name) }

func (s step) number(name string) int { return parseArg(s, name, strconv.Atoi) }

func (s step) duration(name string) time.Duration { return parseArg(s, name, time.ParseDuration) }

func parseArg[T any](s step, name string, parse func(string) (T, error)) T {
	value, err := parse(s.text(name))
	if err != nil && s.has(name) {
		panic(fmt.Sprintf("%v: %s: %v", s, name, err))
	}
	return value
}

// selectors are the arguments that say what a step applies to.
var selectors = []string{"key", "tenant", "group", "category", "channel", "to", "provider", "user"}

func (s step) sameTarget(other step) bool {
	return !slices.ContainsFunc(selectors, func(name string) bool { return s.text(name) != other.text(name) })
}

// coversChannel reports whether the named argument is the given channel, or is missing and so means all channels.
func (s step) coversChannel(name, channel string) bool {
	return !s.has(name) || s.text(name) == channel
}

// address returns a person's address on a channel.
func address(person, channel string) string {
	if isHook(person) {
		return person
	}
	switch channel {
	case "EMAIL":
		return person + "@example.com"
	case "SMS":
		return fmt.Sprintf("+1202555010%d", slices.Index(people, person)+1)
	}
	return "user-" + person
}

// personAt returns the person who has an address, or "".
func personAt(recipient string) string {
	if isHook(recipient) {
		return recipient
	}
	for _, person := range people {
		if slices.ContainsFunc(channels, func(channel string) bool { return address(person, channel) == recipient }) {
			return person
		}
	}
	return ""
}
