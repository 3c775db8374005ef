package templates

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/base/suggest"
)

var (
	usualStems = []string{"email", "sms", "push", "inbox", "chat", "slack", "telegram", layout}
	// otherExtensions matches what authors and editors write instead of .tmpl, or around it.
	otherExtensions = regexp.MustCompile(`(\.(html?|te?xt|mjml|tpl|tmp|templ|template|gotmpl|gohtml))*(\.tmpl\b.*)?$`)
	// mistakenTags has the names and country codes that people write instead of a language's tag.
	mistakenTags = map[string]string{
		"english":    "en",
		"eng":        "en",
		"german":     "de",
		"deutsch":    "de",
		"ger":        "de",
		"deu":        "de",
		"french":     "fr",
		"fra":        "fr",
		"spanish":    "es",
		"spa":        "es",
		"italian":    "it",
		"portuguese": "pt",
		"dutch":      "nl",
		"polish":     "pl",
		"russian":    "ru",
		"chinese":    "zh",
		"japanese":   "ja",
		"korean":     "ko",
		"arabic":     "ar",
		"turkish":    "tr",
		"swedish":    "sv",
		"cn":         "zh",
		"jp":         "ja",
		"dk":         "da",
		"cz":         "cs",
		"gr":         "el",
		"ua":         "uk",
	}
)

// findUnused lists the files that no job is likely to use, and warns about them. It skips a name that might be a custom channel's.
func (l *library) findUnused() {
	present := map[string]bool{}
	for name := range l.sources {
		present[normalize(name)] = true
	}

	for _, name := range slices.Sorted(maps.Keys(l.sources)) {
		if warning := l.unusedWarning(name, present); warning != "" {
			l.unused = append(l.unused, name)
			l.warnings = append(l.warnings, warning)
		}
	}
}

// unusedWarning explains why a file is probably unused, or returns "".
func (l *library) unusedWarning(name string, present map[string]bool) string {
	key := fileKey(name)
	chosen := l.nearestKey(key, "", true)
	if isTemplate(name) && chosen != key {
		return fmt.Sprintf("%s: is unused, because %s has the default language; add its language to its name, as in %s",
			name, chosen+extension, key+".en"+extension)
	}

	right := l.rightName(name, present)
	if right == "" {
		return ""
	}
	if isTemplate(name) && !isStrayLayout(name) {
		return name + ": is unused, unless a job names exactly this template and channel; did you mean " + right + "?"
	}

	isSourceOfTemplate := !isTemplate(name) && isTemplate(right) && isCopy(right, present)
	if isSourceOfTemplate {
		return ""
	}
	return name + ": is unused; did you mean " + right + "?"
}

// fileKey returns the key in library.files for a path, such as "welcome/email.pt-br" for "welcome/email.pt_BR.tmpl".
func fileKey(name string) string {
	stem := strings.TrimSuffix(normalize(path.Base(name)), extension)
	return path.Join(path.Dir(name), stem)
}

// withRightName explains that a file such as sms_de.tmpl may fail to load because of its name.
func (l *library) withRightName(m *mistake) *mistake {
	if right := l.rightName(m.file, nil); right != "" {
		return &mistake{file: m.file, text: m.text + "; did you mean " + right + "?"}
	}
	return m
}

func isTemplate(name string) bool { return strings.EqualFold(path.Ext(name), extension) }

// isStrayLayout reports whether a file is a layout with a misspelled name, such as layout_de.tmpl. It cannot be a message.
func isStrayLayout(name string) bool {
	base := normalize(path.Base(name))
	word, tag := splitStem(strings.TrimSuffix(base, extension), []string{layout}, nil)
	return word == layout && tag != "" && baseOf(base) != layout
}

// isCopy reports whether the file right exists, perhaps outside a directory such as "src". The misnamed file is then its source.
func isCopy(right string, present map[string]bool) bool {
	dirs := strings.Split(normalize(right), "/")
	for i := range dirs {
		if present[joinWithout(dirs, i)] {
			return true
		}
	}
	return present[normalize(right)]
}

// rightName returns the path that a misnamed file was probably meant to have, or "".
func (l *library) rightName(name string, present map[string]bool) string {
	if name != brand.FileName && normalize(path.Base(name)) == brand.FileName {
		return brand.FileName
	}
	if right := rightCatalogueName(name); right != "" {
		return right
	}

	dir := path.Dir(name)
	base := normalize(path.Base(name))
	stem := otherExtensions.ReplaceAllString(base, "")
	if stem == base {
		return ""
	}

	exists := func(channel string) bool { return present[normalize(path.Join(dir, channel+extension))] }

	// A file that has neither a known channel nor .tmpl in its name is probably not meant as a template.
	channel, tag := splitStem(stem, usualStems, exists)
	if channel == "" && !strings.Contains(base, extension) {
		return ""
	}

	channel = cmp.Or(channel, stem)
	if tag == "" && isTemplate(name) && languageOf(stem) == stem { // as in welcome/de.tmpl
		dir = strings.TrimSuffix(dir, "/email")
		channel = "email"
		tag = stem
	}

	dir, dirTag := l.cutLanguageDir(dir)
	tag = cmp.Or(tag, dirTag)

	// A message needs a directory, whose name cannot be guessed.
	if path.Clean(dir) == "." && channel != layout {
		dir = "NAME"
	}

	right := path.Join(dir, strings.TrimSuffix(channel+"."+tag, ".")+extension)
	if normalize(right) == normalize(name) {
		return ""
	}
	return right
}

// rightCatalogueName is rightName for a JSON file that was probably meant to be a catalogue.
func rightCatalogueName(name string) string {
	stem, isJSON := strings.CutSuffix(normalize(path.Base(name)), ".json")
	if !isJSON || locale.IsCatalogue(name) {
		return ""
	}

	if word, tag := splitStem(stem, []string{"messages"}, nil); word != "" {
		return "messages." + cmp.Or(tag, "LOCALE") + ".json"
	}
	if path.Dir(name) == "." && languageOf(stem) == stem { // the usual name in translation tools
		return "messages." + stem + ".json"
	}
	return ""
}

// cutLanguageDir splits "de/welcome" into "welcome" and "de". The tag is empty if no directory stands for a language.
func (l *library) cutLanguageDir(dir string) (rest, tag string) {
	dirs := strings.Split(dir, "/")
	for i, name := range dirs {
		rest = joinWithout(dirs, i)
		tag = languageOf(normalize(name))

		// "hr" and "it" are also departments, so the language alone is not enough.
		if tag != "" && (l.names[rest] || l.catalogue.Has(tag)) {
			return rest, tag
		}
	}
	return dir, ""
}

// joinWithout returns the path of all elements except the i-th.
func joinWithout(elements []string, i int) string {
	return path.Join(slices.Concat(elements[:i], elements[i+1:])...)
}

// splitStem finds a channel and an optional language in a stem, in either order. The channel is one of known, perhaps misspelled,
// or one that has a file.
func splitStem(stem string, known []string, exists func(string) bool) (channel, tag string) {
	for i, r := range stem {
		if !strings.ContainsRune(".- ", r) {
			continue
		}

		before := stem[:i]
		after := stem[i+1:]
		if channel, tag := matchStem(before, after, known, exists); tag != "" {
			return channel, tag
		}
		if channel, tag := matchStem(after, before, known, exists); tag != "" {
			return channel, tag
		}
	}

	return correctSpelling(stem, known), ""
}

// matchStem is splitStem for one order of two words. The tag is empty unless they are a channel and a language.
func matchStem(word, language string, known []string, exists func(string) bool) (channel, tag string) {
	tag = languageOf(language)
	mayBeRoute := word == "sms" && tag != language && len(language) == 2 // such as SMS.cn
	if tag == "" || mayBeRoute {
		return "", ""
	}

	if corrected := correctSpelling(word, known); corrected != "" {
		return corrected, tag
	}
	if exists != nil && exists(word) {
		return word, tag
	}
	return "", ""
}

// correctSpelling returns the known name that word is or misspells, or "".
func correctSpelling(word string, known []string) string {
	closest := suggest.Closest(word, known)
	if closest == "" {
		return ""
	}
	if strings.TrimSuffix(word, "s") == strings.TrimSuffix(closest, "s") {
		return closest
	}

	// Names such as sns, gmail, email2 and telegram.a are deliberate.
	if len(word) <= 3 || closest[0] != word[0] || strings.HasPrefix(word, closest) {
		return ""
	}
	return closest
}

// languageOf returns the tag that a word in a file's name stands for, or "".
func languageOf(word string) string {
	word = strings.ReplaceAll(word, ".", "-")
	if _, complete := locale.Parse(word); complete && locale.IsLanguage(word) {
		return word
	}
	return mistakenTags[word]
}
