// Package store holds every SQL statement of notifyq, one subject per file, and the row structs they fill. It has no
// policy: the caller decides what is allowed, how long to wait and what to write.
//
// All statements follow one lock order:
//   - Advisory locks come first, in ascending order: the rate limit's (stripes, then recipients), those of tenants, or
//     the claim locks of channels, but only one kind.
//   - Several rows of one table are locked with SKIP LOCKED or in id order.
//   - A job's queue row comes before its outcome, notification, attempts, event and reservation.
//   - An endpoint comes before its events, and a redrive before its jobs.
package store

import (
	"slices"
	"strings"
	"sync/atomic"
)

// Guards are the statuses that a transition may start from. They come from the state machine and become literals,
// because the planner cannot match a parameter to a partial index.
type Guards struct {
	Cancel  []int16
	Redrive []int16
}

// Store runs the statements against one schema. It holds no connection: every method takes the one to use.
type Store struct {
	// DetailedEvents adds EventDetails to the bodies of job events that are claimed for the first time. Set it before use.
	DetailedEvents bool

	schema   string
	expander *strings.Replacer
	variants map[statement]statement // see UseDeliveries
	texts    []string                // by statement
	hints    atomic.Int32            // Hints
	secret   atomic.Pointer[Secret]  // see SuppressionsOf

	detected   atomic.Bool              // see Detect
	citusTexts atomic.Pointer[[]string] // replaces texts on Citus
}

// New renders the statements for a schema, whose name must pass schema.ValidName.
func New(name string, guards Guards) *Store {
	s := &Store{schema: name, expander: newExpander(name, guards), texts: make([]string, len(registry))}
	for i, text := range registry {
		s.texts[i] = s.expander.Replace(text)
	}
	return s
}

// Schema returns the name of the store's schema.
func (s *Store) Schema() string { return s.schema }

// statement identifies a registered SQL text.
type statement int

// registry holds every fixed statement, so that New renders each once and tests can check them all. It is written only
// during package initialization.
var registry []string

// register declares a statement. parts are pairs of a placeholder and its replacement, applied in order; newExpander has
// the placeholders that every statement may use.
func register(text string, parts ...string) statement {
	for pair := range slices.Chunk(parts, 2) {
		text = strings.ReplaceAll(text, pair[0], pair[1])
	}
	registry = append(registry, text)
	return statement(len(registry) - 1)
}

// sql returns a statement as it is sent to the server.
func (s *Store) sql(st statement) string {
	if variant, ok := s.variants[st]; ok {
		st = variant
	}
	if texts := s.citusTexts.Load(); texts != nil {
		return (*texts)[st]
	}
	return s.texts[st]
}

// expand renders a statement whose parts depend on the call.
func (s *Store) expand(sql string, parts ...string) string {
	text := strings.NewReplacer(parts...).Replace(sql)
	if s.citusTexts.Load() != nil {
		text = forCitus(text)
	}
	return s.expander.Replace(text)
}

// Hot holds the statements that every job pays for and their preludes, for benchmarks.
type Hot struct{ Begin, Pin, Claim, PinSent, Sent string }

// Hot returns the rendered hot statements.
func (s *Store) Hot() Hot {
	return Hot{Begin: beginSQL, Pin: pinSQL, Claim: s.sql(claimSQL), PinSent: hashedSQL, Sent: s.sql(sentSQL)}
}
