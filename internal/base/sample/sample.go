// Package sample lets other packages look into a templates.Set without making that public.
package sample

import (
	"slices"
	"strings"
)

// Renderer returns the channel and payload of a template file with its directory's sample.json, alone or as a digest.
type Renderer func(file string, digest bool) (channel string, payload []byte, err error)

// Source is embedded in templates.Set. It exports no field or method, so it is invisible to users.
type Source struct {
	render Renderer
	files  func() map[string][]string
}

// NewSource returns a Source for [Of] and [Files].
func NewSource(r Renderer, files func() map[string][]string) Source { return Source{r, files} }

func (s *Source) sampleSource() *Source { return s }

// Set is a *templates.Set.
type Set interface{ sampleSource() *Source }

// Of returns the Renderer with which the preview shows what Set.Check renders.
func Of(set Set) Renderer { return set.sampleSource().render }

// Files returns, for each template, the channels that have a file in the default language. They are spelled as [Stem] returns
// them. The result must not be modified.
func Files(set Set) map[string][]string { return set.sampleSource().files() }

// MissingFile is a channel of a category for which the category's template has no file in the default language.
type MissingFile struct{ Category, Channel string }

// Stem returns a channel as file names are compared, such as "push.ios".
func Stem(channel string) string { return strings.ReplaceAll(strings.ToLower(channel), "_", "-") }

// Serving returns the stems that some jobs of a channel use: its own, one that covers it, and those of its subchannels.
func Serving(stems []string, channel string) []string {
	own := Stem(channel) + "."
	return slices.DeleteFunc(slices.Clone(stems), func(stem string) bool {
		return !strings.HasPrefix(own, stem+".") && !strings.HasPrefix(stem, own)
	})
}
