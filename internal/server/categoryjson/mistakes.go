package categoryjson

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/textfile"
)

// maxMistakes keeps the wrong kind of file from flooding the output.
const maxMistakes = 100

// source is a file in UTF-8.
type source struct {
	path string
	text []byte
	root *node
}

// line puts the place of an offset before message, in the form that editors can open.
func (s *source) line(offset int, message string) string {
	line, column := textfile.Position(s.text, offset)
	return fmt.Sprintf("%s:%d:%d: %s", s.path, line, column, message)
}

type mistake struct {
	offset  int
	message string
}

// mistakes collects what is wrong with a file.
type mistakes struct {
	source  *source
	list    []mistake
	omitted bool // there were more than maxMistakes
}

var lineBreaks = strings.NewReplacer("\n", `\n`, "\r", `\r`)

// add records that a node breaks a rule. If missing is set, it is that member of the node, which the file lacks.
func (m *mistakes) add(at *node, missing, rule string) {
	if len(m.list) == maxMistakes {
		m.omitted = true
		return
	}

	member := at.path()
	if missing != "" {
		member += "." + printable(missing)
	}

	next := mistake{offset: at.offset, message: member + " " + lineBreaks.Replace(rule)}
	if !slices.Contains(m.list, next) {
		m.list = append(m.list, next)
	}
}

// addError records a validation error of an entry, and returns its node. That is the parent's for a missing member.
func (m *mistakes) addError(entry *node, err *notifyq.InvalidError) *node {
	at, missing := entry.find(err.Field)
	m.add(at, missing, err.Rule)
	return at
}

// addDuplicates records the repeated members of n and its descendants, down to a depth.
func (m *mistakes) addDuplicates(n *node, depth int) {
	if depth == 0 {
		return
	}

	seen := map[string]bool{}
	for _, child := range n.children {
		if seen[child.name] {
			m.add(child, "", "must not be repeated")
		}
		seen[child.name] = true

		m.addDuplicates(child, depth-1)
	}
}

// err returns the mistakes in the file's order, or nil.
func (m *mistakes) err() error {
	slices.SortStableFunc(m.list, func(a, b mistake) int { return cmp.Compare(a.offset, b.offset) })

	var errs []error
	for _, found := range m.list {
		errs = append(errs, errors.New(m.source.line(found.offset, found.message)))
	}
	if m.omitted {
		errs = append(errs, fmt.Errorf("%s: has more than these %d mistakes", m.source.path, maxMistakes))
	}
	return errors.Join(errs...)
}
