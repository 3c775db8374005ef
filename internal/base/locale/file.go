package locale

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/language"

	"github.com/notifyq/notifyq/internal/base/textfile"
)

// anyCount is the form of a text that was given without forms.
const anyCount = ""

var (
	// Translation tools save a text in an object, beside their own notes.
	textMembers = []string{"translation", "string", "message"}
	noteMembers = []string{"description", "hash", "id", "context", "developer_comment", "character_limit", "limit", "notes", "tags"}

	// toolPlaceholder matches {{count}}, {{.Count}} and %{count}.
	toolPlaceholder = regexp.MustCompile(`\{\{ *\.?(?:Plural)?(\w+) *\}\}|%\{(\w+)\}`)
	icuPlural       = regexp.MustCompile(`^\{ *\w+ *, *plural *,((?:` + icuBranch.String() + `)+)\s*\}$`)
	icuBranch       = regexp.MustCompile(`\s*(=?\w+)\s*\{((?:[^{}]|\{\w+\})*)\}`)

	// toolTags respells gettext's sr@latin and Android's b+sr+Latn.
	toolTags = strings.NewReplacer("@latin", "-latn", "@cyrillic", "-cyrl", "@", "-", "+", "-")
)

func tagOf(path string) string {
	tag := normalize(fileName.FindStringSubmatch(path)[1])
	tag = strings.TrimPrefix(tag, "b+")
	return toolTags.Replace(tag)
}

// A file collects the entries of a catalogue file, in the layouts that translation tools save.
type file struct {
	language language.Tag
	entries  map[string]entry // by lower-case key; nil if it is broken
	problems []string         // each starts with its line

	text   []byte
	values map[string][]byte // the last value of each key, as a slice of text
}

func readFile(t language.Tag, object []byte) *file {
	f := &file{language: t, entries: map[string]entry{}, text: object, values: map[string][]byte{}}
	for key, value := range textfile.Members(object) {
		f.readMember(strings.ToLower(key), value)
	}
	return f
}

func (f *file) report(key, rule string) {
	f.problems = append(f.problems, fmt.Sprintf("%d: %.100q %s", textfile.Line(f.text, f.values[key]), key, rule))
}

// readMember adds a member, which may be a group of keys, as in {"digest": {"title": …}}.
func (f *file) readMember(key string, value []byte) {
	if value[0] != '{' || isEntry(key, value) {
		key, form := f.splitForm(key)
		f.values[key] = value
		f.addValue(key, form, value)
		return
	}

	if len(key) > maxTextBytes { // it also limits the depth
		f.values[key] = value
		f.report(key, "is not a key of the catalogue")
		return
	}

	for name, inner := range textfile.Members(value) {
		f.readMember(key+"."+strings.ToLower(name), inner)
	}
}

func isEntry(key string, object []byte) bool {
	if !isOwnName(key) {
		return builtIn().languages["en"][key] != nil
	}

	for name := range textfile.Members(object) {
		if name != "other" && !slices.Contains(textMembers, name) && !slices.Contains(noteMembers, name) {
			return false // names such as category.billing.invoice
		}
	}
	return true
}

func hasPluralForms(key string) bool { return len(builtIn().languages["en"][key]) > 1 }

// splitForm reads a key that ends in its form: digest.title.few, or i18next's digest.title_few, _1 and _plural.
func (f *file) splitForm(key string) (base, form string) {
	i := strings.LastIndexAny(key, "._")
	if i < 0 || !hasPluralForms(key[:i]) {
		return key, anyCount
	}

	base = key[:i]
	form = key[i+1:]
	forms := Forms(f.language)
	if n, err := strconv.Atoi(form); err == nil && n >= 0 && n < len(forms) {
		return base, forms[n]
	}
	if form == "plural" {
		return base, "other"
	}
	return base, form
}

func (f *file) addValue(key, form string, value []byte) {
	switch {
	case value[0] == '"':
		var text string
		_ = json.Unmarshal(value, &text) // the file is valid JSON
		f.addText(key, form, text)
	case value[0] == '{' && form == anyCount:
		for name, inner := range textfile.Members(value) {
			if slices.Contains(textMembers, name) {
				f.addValue(key, anyCount, inner)
			} else if !slices.Contains(noteMembers, name) {
				f.addValue(key, strings.ToLower(name), inner)
			}
		}
	case string(value) != "null":
		f.report(key, "must be a text, or an object of plural forms")
		f.entries[key] = nil
	}
}

func (f *file) addText(key, form, text string) {
	if plural := icuPlural.FindStringSubmatch(text); plural != nil && form == anyCount {
		for _, branch := range icuBranch.FindAllStringSubmatch(plural[1], -1) {
			branchForm := branch[1]
			branchText := branch[2]
			f.addText(key, branchForm, strings.ReplaceAll(branchText, "#", "{count}"))
		}
		return
	}

	if text == "" { // it is not translated yet
		return
	}

	e, seen := f.entries[key]
	if seen && e == nil { // it is broken
		return
	}
	if !seen {
		e = entry{}
		f.entries[key] = e
	}

	text = toolPlaceholder.ReplaceAllStringFunc(text, func(s string) string {
		return strings.ToLower(toolPlaceholder.ReplaceAllString(s, "{$1$2}"))
	})

	if e[form] != "" && e[form] != text {
		f.report(key, "is given twice, and the last is used")
	}

	e[form] = text
}

// finishEntry returns an entry that can be used, or nil.
func (f *file) finishEntry(key string) entry {
	e := f.entries[key]
	if e == nil {
		return nil
	}

	text := e[anyCount]
	plain := len(e) == 1 && text != ""
	delete(e, anyCount)

	switch {
	case text != "" && e["other"] == "":
		e["other"] = text
	case text != "" && e["one"] == "": // beside key_plural or key_other
		e["one"] = text
	}

	if rule := e.brokenRule(key); rule != "" {
		f.report(key, rule)
		return nil
	}

	if plain || !hasPluralForms(key) {
		return e
	}
	if missing := f.missingForms(e); missing != nil {
		f.report(key, "lacks plural forms of its language: "+strings.Join(missing, ", "))
	}
	return e
}

// missingForms ignores the forms of zero, fractions and millions, which no digest has.
func (f *file) missingForms(e entry) []string {
	const highestTried = 200

	var missing []string
	for n := 1; n <= highestTried; n++ {
		if name := formOfOperands(f.language, n, 0, 0); e[name] == "" && !slices.Contains(missing, name) {
			missing = append(missing, name)
		}
	}
	return missing
}
