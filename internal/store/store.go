package store

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/store/schema"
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

	// RestoreEvents turns on WriteRestoreEvents. Set it before use.
	RestoreEvents bool

	// RecordsOrigin lets claims record the origin. Without it, they obey only one that is already recorded. Set it before use.
	RecordsOrigin bool

	// Margin is zero except in tests; see timing.Margins. Set it before use.
	Margin time.Duration

	*schemaState
}

// schemaState is what a Store shares with its views.
type schemaState struct {
	schema       string
	expander     *strings.Replacer
	variants     map[statement]statement  // see UseDeliveries
	texts        []atomic.Pointer[string] // indexed by statement; see render
	ctidMode     atomic.Int32             // CTIDMode
	secret       atomic.Pointer[Secret]   // see SuppressionsOf
	formerSecret atomic.Pointer[Secret]   // likewise

	largeGroups largeGroups
	idleKeys    idleKeys
	orderInUse  atomic.Bool

	detected   atomic.Bool              // see Detect
	citusTexts atomic.Pointer[[]string] // replaces texts on Citus
}

// New renders the statements for a schema, whose name must pass schema.ValidName.
func New(name string, guards Guards) *Store {
	state := &schemaState{
		schema:   name,
		expander: newExpander(name, guards),
		texts:    make([]atomic.Pointer[string], len(registry)),
	}
	return &Store{schemaState: state}
}

// Schema returns the name of the store's schema.
func (s *Store) Schema() string { return s.schema }

// statement identifies a registered SQL text.
type statement int

// registry holds every fixed statement, so that a store renders each once and tests can check them all. It is written only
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

	return s.render(st)
}

// render renders a statement on its first use, because most programs use few of them.
func (s *Store) render(st statement) string {
	if cached := s.texts[st].Load(); cached != nil {
		return *cached
	}

	text := s.expander.Replace(registry[st])
	s.texts[st].Store(&text)
	return text
}

// expand renders a statement that is not registered. If its parts depend on the call, list it in the tests' builders.
func (s *Store) expand(sql string, parts ...string) string {
	text := strings.NewReplacer(parts...).Replace(sql)
	if s.onCitus() {
		text = forCitus(text)
	}
	return s.expander.Replace(text)
}

// The states of a job, as the database stores them.
const (
	StatusPending int16 = iota
	StatusProcessing
	StatusSent
	StatusFailed
	StatusDeadLettered
	StatusCancelled
)

// Stored values of on_ambiguous, the policy for unknown outcomes.
const (
	ambiguousRetry int16 = iota
	ambiguousPark
)

// MaxRedrives keeps the redrive count small enough for an event ID; see eventID.
const MaxRedrives = 1000

// namedNumbers lists numeric placeholders, such as {processing}. They become literals, because the planner cannot match a
// parameter to a partial index.
var namedNumbers = [...]struct {
	name   string
	number int16
}{
	{"pending", StatusPending},
	{"processing", StatusProcessing},
	{"sent", StatusSent},
	{"failed", StatusFailed},
	{"dead_lettered", StatusDeadLettered},
	{"cancelled", StatusCancelled},
	{"retry", ambiguousRetry},
	{"park", ambiguousPark},
	{"has_options", optionsFlag},
	{"packed", packedFlag},
	{"low", 1},
	{"normal", 2},
	{"high", 3},
	{"beyond_horizon", int16(FaultHorizon)},
	{"expired_before_due", int16(FaultExpiry)},
	{"max_redrives", MaxRedrives},
}

// newExpander replaces the placeholders common to all statements: named numbers, guard statuses and '@'. '@' qualifies
// a relation or function with the schema, so that search_path never matters.
func newExpander(name string, guards Guards) *strings.Replacer {
	pairs := []string{
		"@", schema.Quote(name) + ".",
		"{cancellable}", joinNumbers(guards.Cancel),
		"{redrivable}", joinNumbers(guards.Redrive),
		"{lease_expired}", leaseExpired,
		"{resumed}", `left(q.resume_on, 1) in ('', '` + Settled + `')`,
		"{operation_id}", operationID,
	}

	for _, n := range namedNumbers {
		pairs = append(pairs, "{"+n.name+"}", joinNumbers([]int16{n.number}))
	}

	return strings.NewReplacer(pairs...)
}

func joinNumbers(numbers []int16) string {
	words := make([]string, len(numbers))
	for i, n := range numbers {
		words[i] = strconv.Itoa(int(n))
	}
	return strings.Join(words, ", ")
}
