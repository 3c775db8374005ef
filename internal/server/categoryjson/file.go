package categoryjson

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/textfile"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

const (
	maxFileBytes = 1 << 20
	maxEntries   = 200 // as many as a database has categories
	maxDepth     = 16  // the days of quiet hours are at depth 6
)

// Server describes the API that a file must suit.
type Server struct {
	Channels  []notifyq.Channel
	Templates *templates.Set // nil without TEMPLATES_DIR
	HasUsers  bool
	HasURL    bool
}

func (s Server) deployment() core.Deployment {
	d := core.Deployment{
		HasURL: s.HasURL,
		Terms: core.Terms{
			URL:           "PUBLIC_URL",
			Templates:     "TEMPLATES_DIR",
			NoticeField:   "template",
			ExpireAfter:   "policy.expireAfterSeconds",
			NotInChannels: "not in CHANNELS",
		},
	}
	if s.Templates != nil {
		d.Templates = core.Of(s.Templates)
	}
	return d
}

// entry is the value of a category's name in a file.
type entry struct {
	Category

	Via       []Via       `json:"via,omitempty" maxItems:"8"` // hides the required one
	Policy    *api.Policy `json:"policy,omitempty"`           // the check of declarations explains why it is required
	Templates []string    `json:"templates,omitempty" maxItems:"100"`
}

func (e *entry) declaration() users.Declaration {
	declaration := users.Declaration{
		Title:       e.Title,
		Description: e.Description,
		Via:         DecodeVias(e.Via),
		Priority:    api.Priorities[e.Priority],
		Sensitive:   e.Sensitive,
		Templates:   e.Templates,
	}
	if e.Policy != nil {
		declaration.Policy = new(notifyq.Policy)
		e.Policy.Apply(declaration.Policy)
	}
	return declaration
}

// errors returns the mistakes that only a file can have.
func (e *entry) errors(name string, server Server) []error {
	var errs []error
	refuse := func(field, rule string) { errs = append(errs, &notifyq.InvalidError{Field: field, Rule: rule}) }

	if e.Name != "" && e.Name != name {
		refuse("name", "must be omitted or match the entry's name")
	}
	if e.Policy != nil && e.Policy.Reason != "" {
		refuse("policy.reason", "must be omitted, because the audit log records the declaration instead")
	}
	if e.Via != nil && !server.HasUsers {
		refuse("via", "requires USERS=true")
	}
	return errs
}

// File is a valid file of categories.
type File struct {
	// Declarations has the entries by name. One without Via declares only a policy.
	Declarations map[string]users.Declaration

	source *source
}

// ReadFile calls [Parse] with the contents of a file.
func ReadFile(path string, server Server) (*File, error) {
	data, err := readLimited(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if err != nil {
		return nil, fmt.Errorf("%s: cannot be read: %w", path, err)
	}

	return Parse(path, data, server)
}

func readLimited(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	return io.ReadAll(io.LimitReader(f, maxFileBytes+1))
}

// Parse decodes and checks a file. Its error has one line for each mistake, such as:
//
//	categories.json:4:16: login-code.policy.esential is unknown; did you mean essential?
func Parse(path string, data []byte, server Server) (*File, error) {
	src, err := newSource(path, data)
	if err != nil {
		return nil, err
	}

	found := &mistakes{source: src}
	entries := src.root.children
	if len(entries) > maxEntries {
		found.add(entries[maxEntries], "", fmt.Sprintf("exceeds the limit of %d entries", maxEntries))
		return nil, found.err()
	}

	found.addDuplicates(src.root, maxDepth)

	file := &File{Declarations: map[string]users.Declaration{}, source: src}
	for i, at := range entries {
		sameButCase := func(other *node) bool { return other.name != at.name && strings.EqualFold(other.name, at.name) }
		if slices.ContainsFunc(entries[:i], sameButCase) {
			found.add(at, "", "must differ from other entries in more than case")
		}

		file.Declarations[at.name] = parseEntry(at, server, found)
	}

	if err := found.err(); err != nil {
		return nil, err
	}
	return file, nil
}

// newSource checks the encoding and the syntax. It can report only their first mistake.
func newSource(path string, data []byte) (*source, error) {
	if len(data) > maxFileBytes {
		return nil, fmt.Errorf("%s: must be at most 1 MiB", path)
	}

	text, err := textfile.Object(path, data)
	if broken, ok := errors.AsType[*textfile.Error](err); ok {
		return nil, fmt.Errorf("%s:%d:%d: %s", path, broken.Line, broken.Column, broken.Rule)
	}
	if err != nil {
		return nil, err
	}

	src := &source{path: path, text: text}

	// Duplicates are reported later, all of them and with their names.
	err = strictjson.Check(text, strictjson.Limits{MaxDepth: maxDepth})
	if broken, ok := errors.AsType[*strictjson.Error](err); ok && broken.Rule != strictjson.RuleDuplicate {
		return nil, errors.New(src.line(broken.Offset, broken.Rule))
	}

	src.root, err = parseTree(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return src, nil
}

// parseEntry adds the entry's mistakes to found.
func parseEntry(at *node, server Server, found *mistakes) users.Declaration {
	var e entry
	d := decode.Decoder{Served: server.Channels, Extra: []notifyq.Channel{users.Inbox}, Exhaustive: true}
	d.Object("", "", at.value, reflect.ValueOf(&e).Elem())

	var undecoded []*node
	for _, broken := range d.Errors {
		undecoded = append(undecoded, found.addError(at, &notifyq.InvalidError{Field: broken.Field, Rule: broken.Rule}))
	}

	declaration := e.declaration()
	errs := e.errors(at.name, server)
	errs = append(errs, core.Of(new(users.Client)).CheckDeclaration(at.name, declaration, server.Channels, server.deployment())...)

	for _, err := range route.Refusals(errors.Join(errs...)) {
		if err.Field == "Name" { // the entry's own
			found.add(at, "", err.Rule)
			continue
		}

		// A value that could not be decoded is zero, which would break further rules.
		place, _ := at.find(err.Field)
		if !slices.Contains(undecoded, place) {
			found.addError(at, err)
		}
	}

	return declaration
}

// Store stores the entries by the rules of users.Open, all or none. If an entry conflicts with the stored categories, the error
// is a [*ConflictError].
func (f *File) Store(ctx context.Context, queue *notifyq.Client) error {
	err := core.Of(new(users.Client)).Declare(ctx, queue, f.Declarations)

	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	for _, at := range f.source.root.children {
		if invalid.Field == "Categories["+at.name+"].Name" {
			return &ConflictError{text: f.source.line(at.offset, at.path()+" "+invalid.Rule+", counting those in the database")}
		}
	}
	return err
}

// ConflictError means that a file cannot be stored, however often that is tried.
type ConflictError struct{ text string }

func (e *ConflictError) Error() string { return e.text }
