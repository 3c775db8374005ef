package locale

import (
	"cmp"
	"embed"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/notifyq/notifyq/internal/base/textfile"
)

const maxTextBytes = 500

var (
	//go:embed messages.*.json
	builtInFiles embed.FS
	fileName     = regexp.MustCompile(`^messages\.([\w@+-]{1,64})\.json$`)
	placeholder  = regexp.MustCompile(`\{[^{}]*\}|%(\d\$)?[sd]\b`)
)

// Catalogue holds our own words in each language. A nil *Catalogue is the built-in one.
type Catalogue struct {
	languages map[string]map[string]entry // by normalized tag and lower-case key
}

// entry maps plural forms to texts. A plain text is the form "other".
type entry map[string]string

func (e *entry) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		data = fmt.Appendf(nil, `{"other":%s}`, data)
	}
	return json.Unmarshal(data, (*map[string]string)(e))
}

var builtIn = sync.OnceValue(func() *Catalogue {
	c := &Catalogue{languages: map[string]map[string]entry{}}
	files, _ := builtInFiles.ReadDir(".")
	for _, f := range files {
		var entries map[string]entry
		data, _ := builtInFiles.ReadFile(f.Name())
		_ = json.Unmarshal(data, &entries) // a test checks these files
		c.languages[fileName.FindStringSubmatch(f.Name())[1]] = entries
	}
	return c
})

// IsCatalogue reports whether a path in the templates directory is a catalogue file: top-level messages.LOCALE.json.
func IsCatalogue(path string) bool { return fileName.MatchString(path) }

// Load adds the application's files (path to content) to the built-in ones. A file overrides single keys, or adds a
// language. A broken file or entry must not stop an application, so it is only skipped, and listed in problems.
func Load(files map[string]string) (c *Catalogue, problems []string) {
	c = &Catalogue{languages: maps.Clone(builtIn().languages)}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		tag := tagOf(path)
		t, _ := Parse(tag)
		if t.IsRoot() {
			problems = append(problems, path+": must be named after a language, such as messages.de-CH.json")
			continue
		}

		object, err := textfile.Object(path, []byte(files[path]))
		if err != nil {
			problems = append(problems, err.Error())
			continue
		}

		f := readFile(t, object)
		c.merge(tag, f)
		for _, problem := range f.problems {
			problems = append(problems, path+":"+problem)
		}
	}

	return c, problems
}

// merge adds a file's usable entries to a language. A file without any does not add its language.
func (c *Catalogue) merge(tag string, f *file) {
	merged := map[string]entry{}
	maps.Copy(merged, c.languages[tag])

	for _, key := range slices.Sorted(maps.Keys(f.entries)) {
		e := f.finishEntry(key)
		if e == nil {
			continue
		}

		if e["other"] == "" { // the built-in forms fill its gaps
			for form, text := range merged[key] {
				e[form] = cmp.Or(e[form], text)
			}
		}

		merged[key] = e
		c.languages[tag] = merged
	}
}

// isOwnName reports whether a key names or describes one of the application's categories or channels.
func isOwnName(key string) bool {
	return strings.HasPrefix(key, "category.") || strings.HasPrefix(key, "description.") || strings.HasPrefix(key, "channel.")
}

// brokenRule returns the rule that an entry breaks, or "".
func (e entry) brokenRule(key string) string {
	english := builtIn().languages["en"][key]
	if english == nil && !isOwnName(key) {
		return "is not a key of the catalogue"
	}

	for _, form := range slices.Sorted(maps.Keys(e)) {
		text := e[form]
		switch {
		case !slices.Contains(formNames, form), form != "other" && len(english) < 2:
			return fmt.Sprintf("has no plural form %.20q", form)
		case text == "" || len(text) > maxTextBytes || strings.ContainsFunc(text, unicode.IsControl):
			return fmt.Sprintf("must be one line of 1 to %d bytes", maxTextBytes)
		case strings.ContainsRune(text, unicode.ReplacementChar):
			return "has U+FFFD, where a wrong encoding has lost a character"
		case strings.Contains(english["other"], "{link}") && !strings.Contains(text, "{link}"):
			return "must contain {link}"
		}

		for _, name := range placeholder.FindAllString(text, -1) {
			if !strings.Contains(english["other"], name) {
				return "has no placeholder " + name
			}
		}
	}

	return ""
}

// Has reports whether the catalogue has words that a reader of the language understands.
func (c *Catalogue) Has(language string) bool {
	return Nearest(language, c.allTags()) >= 0
}

func (c *Catalogue) allTags() []string {
	return slices.Collect(maps.Keys(c.orBuiltIn().languages))
}

func (c *Catalogue) orBuiltIn() *Catalogue {
	if c == nil {
		return builtIn()
	}
	return c
}

// Words is the catalogue in one language. The zero value is the built-in English.
type Words struct {
	catalogue *Catalogue
	tags      []string // the language and its fallbacks, without English
}

// In returns the words in the first of the wanted languages that the catalogue has, or else English. Missing keys fall
// back to the parent language, then English.
func (c *Catalogue) In(wanted ...string) Words {
	w := Words{catalogue: c}
	rest := c.allTags()
	for _, tag := range wanted {
		// Collect the nearest languages, such as de-ch and then de, up to one without a subtag.
		for i := Nearest(tag, rest); i >= 0; i = Nearest(tag, rest) {
			w.tags = append(w.tags, rest[i])
			if !strings.Contains(rest[i], "-") {
				break
			}
			rest[i] = "" // so that the next search finds its fallback
		}

		if w.tags != nil {
			break
		}
	}

	return w
}

// find returns the text of the nearest language that has one for the key and, unless n is nil, for that number.
func (w Words) find(key string, n *big.Rat) string {
	key = strings.ToLower(key)
	languages := w.catalogue.orBuiltIn().languages

	for _, tag := range append(slices.Clip(w.tags), "en") {
		e := languages[tag][key]
		text := e["other"]
		if e != nil && n != nil {
			t, _ := Parse(tag)
			text = cmp.Or(e[Form(t, n)], text)
		}
		if text != "" {
			return text
		}
	}
	return ""
}

// Count returns a key's text in the plural form for n, which replaces {count}.
func (w Words) Count(key string, n int) string {
	text := w.find(key, big.NewRat(int64(n), 1))
	return strings.ReplaceAll(text, "{count}", strconv.Itoa(n))
}

// Text returns a key's text, or "" if there is none. Each pair is a placeholder's name, without braces, and its value.
func (w Words) Text(key string, pairs ...string) string {
	pairs = slices.Clone(pairs)
	for i := 0; i < len(pairs); i += 2 {
		pairs[i] = "{" + pairs[i] + "}"
	}
	return strings.NewReplacer(pairs...).Replace(w.find(key, nil))
}

// Source is embedded in templates.Set. It exports no field or method, so it is invisible to users.
type Source struct{ current func() (*Catalogue, string) }

// NewSource returns a Source whose catalogue and default locale may change, when templates are reloaded.
func NewSource(current func() (c *Catalogue, defaultLocale string)) Source {
	return Source{current: current}
}

func (s *Source) source() *Source { return s }

// Of returns the current catalogue and default locale of a *templates.Set, which must not be nil.
func Of(holder interface{ source() *Source }) (*Catalogue, string) {
	if s := holder.source(); s.current != nil {
		return s.current()
	}
	return nil, ""
}
