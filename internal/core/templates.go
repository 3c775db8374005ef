package core

import (
	"context"
	"slices"
	"strings"
	"time"
)

// Templates lets other packages look into a templates.Set. It has no brands or translations, because the root package would
// link their dependencies.
type Templates interface {
	// Files returns, for each template, the channels that have a file in the default language. They are spelled as [Stem]
	// returns them. The result must not be modified.
	Files() map[string][]string
	// Unused returns the paths of the files that no job is likely to use. The result must not be modified.
	Unused() []string
	// Mistakes describes why files did not load. There are none without Config.Reload or [TemplateOptions].
	Mistakes() []string
	// IsBroken reports whether one of those mistakes affects a file of the template.
	IsBroken(template string) bool

	// Preview renders a file with its directory's sample.json, alone or as a digest, as Set.Check does.
	Preview(file string, digest bool) (channel string, payload []byte, err error)
	// Display renders a stored job without side effects. version identifies the templates that it used, also after an error. It
	// is empty if they could not be loaded.
	Display(ctx context.Context, j *TemplateJob) (payload []byte, version string, err error)
	// RenderItem is like Set.Render, but a template that fails gives a *content.RenderError.
	RenderItem(item *TemplateItem) ([]byte, error)
}

// TemplateOptions is hidden in templates.Config.
type TemplateOptions struct {
	// AcceptsBroken lets templates.New succeed although some files do not load. Their jobs are refused or wait.
	AcceptsBroken bool
}

// DeliveryFacts is hidden in the notifyq.Delivery that a Prepare hook gets.
type DeliveryFacts struct {
	// HasCC means that the job can have no unsubscribe link because its mail has a cc, which a later hook may add.
	HasCC bool

	IsDigest bool
}

// TemplateJob has the fields of a notifyq.Delivery that rendering reads.
type TemplateJob struct {
	Channel        string
	Tenant         string
	User           string
	Category       string
	TimeZone       string
	Link           string
	DigestKey      string
	PolicyZone     string
	Essential      bool
	HasCC          bool
	IsDigest       bool
	FirstAttemptAt time.Time
	Payload        []byte
	Unread         func() (int, error) // called at most once
	ChosenTitle    *string             // see store.Rendering
	Locale         string              // see store.Rendering
	KeepsSummary   bool                // a digest's default summary is only translated

	UsedZone bool // set by Display if the message has a time
}

// TemplateItem is a notice's message for one user and channel.
type TemplateItem struct {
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

	// Warn gets a likely mistake in the template. It may be nil.
	Warn func(text string)
}

// MissingFile is a channel of a category for which the category's template has no file in the default language.
type MissingFile struct {
	Category string
	Channel  string
	Hint     string // see [PrefixHint]
}

// PrefixHint returns the end of an error's text if a template is missing only because all are in one subdirectory, as with
// "//go:embed templates". Otherwise it returns "". files is a result of Templates.Files.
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

// ServingStems returns the stems that some jobs of a channel use: its own, one that covers it, and those of its subchannels.
func ServingStems(stems []string, channel string) []string {
	own := Stem(channel) + "."
	return slices.DeleteFunc(slices.Clone(stems), func(stem string) bool {
		return !strings.HasPrefix(own, stem+".") && !strings.HasPrefix(stem, own)
	})
}
