// Package templateaccess lets other packages look into a templates.Set without making that public.
package templateaccess

import (
	"context"
	"slices"
	"strings"
	"time"
)

// Renderer returns the channel and payload of a template file with its directory's sample.json, alone or as a digest.
type Renderer func(file string, digest bool) (channel string, payload []byte, err error)

// Source is embedded in templates.Set. It exports no field or method, so it is invisible to users.
type Source struct {
	render  Renderer
	files   func() map[string][]string
	unused  func() []string
	display func(context.Context, *Job) ([]byte, string, error)
	item    func(*Item) ([]byte, error)
}

// NewSource returns a Source for [Of], [Files], [Unused], [Display] and [RenderItem].
func NewSource(
	render Renderer,
	files func() map[string][]string,
	unused func() []string,
	display func(context.Context, *Job) ([]byte, string, error),
	item func(*Item) ([]byte, error),
) Source {
	return Source{
		render:  render,
		files:   files,
		unused:  unused,
		display: display,
		item:    item,
	}
}

func (s *Source) sampleSource() *Source { return s }

// Set is a *templates.Set.
type Set interface{ sampleSource() *Source }

// Of returns the Renderer with which the preview shows what Set.Check renders.
func Of(set Set) Renderer { return set.sampleSource().render }

// Files returns, for each template, the channels that have a file in the default language. They are spelled as [Stem] returns
// them. The result must not be modified.
func Files(set Set) map[string][]string { return set.sampleSource().files() }

// Unused returns the paths of the files that no job is likely to use. The result must not be modified.
func Unused(set Set) []string { return set.sampleSource().unused() }

// SourceOf returns the Source in set.
func SourceOf(set Set) *Source { return set.sampleSource() }

// Job has the fields of a notifyq.Delivery that rendering reads.
type Job struct {
	Channel        string
	Tenant         string
	User           string
	Category       string
	TimeZone       string
	Link           string
	DigestKey      string
	PolicyZone     string
	Essential      bool
	IsDigest       bool
	FirstAttemptAt time.Time
	Payload        []byte
	Unread         func() (int, error) // called at most once
	ChosenTitle    *string             // see store.Rendering
	Locale         string              // see store.Rendering
	KeepsSummary   bool                // a digest's default summary is only translated

	UsedZone bool // set by Display if the message has a time
}

// Display renders a stored job without side effects. version identifies the templates that it used, also after an error. It is
// empty if they could not be loaded.
func Display(ctx context.Context, s *Source, j *Job) (payload []byte, version string, err error) {
	return s.display(ctx, j)
}

// Item is a notice's message for one user and channel.
type Item struct {
	Channel      string
	Tenant       string
	TimeZone     string
	PolicyZone   string // for an inbox item, which no worker renders
	Sensitive    bool
	InDigest     bool
	Chosen       bool // it is an error if the message could not join a digest that its user has chosen
	Untranslated bool // it gets the default language, but still its reader's formats
	CheckOnly    bool // the caller needs only the error, so the message is not encoded
	Payload      []byte
}

// RenderItem is like the Render method of set, but a template that fails gives a *content.RenderError.
func RenderItem(set Set, item *Item) ([]byte, error) { return set.sampleSource().item(item) }

// MissingFile is a channel of a category for which the category's template has no file in the default language.
type MissingFile struct {
	Category string
	Channel  string
	Hint     string // see [PrefixHint]
}

// PrefixHint returns the end of an error's text if a template is missing only because all are in one subdirectory, as with
// "//go:embed templates". Otherwise it returns "". files is a result of [Files].
func PrefixHint(files map[string][]string, name string) string {
	prefix := ""
	for found := range files {
		if dir, ok := strings.CutSuffix(found, "/"+name); ok && (prefix == "" || len(dir) < len(prefix)) {
			prefix = dir
		}
	}

	for found := range files {
		if !strings.HasPrefix(found, prefix+"/") {
			return ""
		}
	}
	if prefix == "" {
		return ""
	}
	return `; all templates are in "` + prefix + `", so use that directory, as with fs.Sub(files, "` + prefix + `")`
}

// Stem returns a channel as file names are compared, such as "push.ios".
func Stem(channel string) string { return strings.ReplaceAll(strings.ToLower(channel), "_", "-") }

// Serving returns the stems that some jobs of a channel use: its own, one that covers it, and those of its subchannels.
func Serving(stems []string, channel string) []string {
	own := Stem(channel) + "."
	return slices.DeleteFunc(slices.Clone(stems), func(stem string) bool {
		return !strings.HasPrefix(own, stem+".") && !strings.HasPrefix(stem, own)
	})
}
