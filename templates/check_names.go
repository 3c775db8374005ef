package templates

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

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
		key := path.Join(path.Dir(name), strings.TrimSuffix(normalize(path.Base(name)), extension))
		var warning string
		switch right, chosen := l.rightName(name, present), l.nearest(key, "", true); {
		case isTemplate(name) && chosen != key:
			warning = fmt.Sprintf("%s: is unused, because %s has the default language; add its language to its name, as in %s",
				name, chosen+extension, key+".en"+extension)
		case right == "":
		case isTemplate(name) && !isStrayLayout(name):
			warning = name + ": is unused, unless a job names exactly this template and channel; did you mean " + right + "?"
		case isTemplate(name) || !isTemplate(right) || !isCopy(right, present):
			warning = name + ": is unused; did you mean " + right + "?"
		}

		if warning != "" {
			l.unused = append(l.unused, name)
			l.warnings = append(l.warnings, warning)
		}
	}
}

// unusedNames implements templateaccess.Unused.
func (s *Set) unusedNames() []string {
	l, _ := s.current() // while a file is broken, it is the previous version
	return l.unused
}

// withRightName explains that a file such as sms_de.tmpl may fail to load because of its name.
func (l *library) withRightName(name string, err error) error {
	if right := l.rightName(name, nil); right != "" {
		return fmt.Errorf("%w; did you mean %s?", err, right)
	}
	return err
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
		if present[path.Join(slices.Delete(slices.Clone(dirs), i, i+1)...)] {
			return true
		}
	}
	return present[normalize(right)]
}

// rightName returns the path that a misnamed file was probably meant to have, or "".
func (l *library) rightName(name string, present map[string]bool) string {
	dir := path.Dir(name)
	base := normalize(path.Base(name))
	if stem, ok := strings.CutSuffix(base, ".json"); ok && !locale.IsCatalogue(name) {
		if word, tag := splitStem(stem, []string{"messages"}, nil); word != "" {
			return "messages." + cmp.Or(tag, "LOCALE") + ".json"
		} else if dir == "." && languageOf(stem) == stem { // the usual name in translation tools
			return "messages." + stem + ".json"
		}
	}

	stem := otherExtensions.ReplaceAllString(base, "")
	exists := func(channel string) bool { return present[normalize(path.Join(dir, channel+extension))] }
	channel, tag := splitStem(stem, usualStems, exists)
	if stem == base || (channel == "" && !strings.Contains(base, extension)) {
		return ""
	}

	channel = cmp.Or(channel, stem)
	if tag == "" && isTemplate(name) && languageOf(stem) == stem { // as in welcome/de.tmpl
		dir = strings.TrimSuffix(dir, "/email")
		channel = "email"
		tag = stem
	}

	dirs := strings.Split(dir, "/")
	for i, d := range dirs {
		// "hr" and "it" are also departments, so the language alone is not enough.
		rest := path.Join(slices.Delete(slices.Clone(dirs), i, i+1)...)
		if found := languageOf(normalize(d)); found != "" && (l.names[rest] || l.catalogue.Has(found)) {
			dir = rest
			tag = cmp.Or(tag, found)
			break
		}
	}

	if path.Clean(dir) == "." && channel != layout {
		dir = "NAME"
	}

	if right := path.Join(dir, strings.TrimSuffix(channel+"."+tag, ".")+extension); normalize(right) != normalize(name) {
		return right
	}
	return ""
}

// splitStem finds a channel and an optional language in a stem, in either order. The channel is one of known, perhaps misspelled,
// or one that has a file.
func splitStem(stem string, known []string, exists func(string) bool) (channel, tag string) {
	usual := func(word string) string {
		near := suggest.Closest(word, known)
		// Names such as sns, gmail, email2 and telegram.a are deliberate.
		if near == "" || (strings.TrimSuffix(word, "s") != strings.TrimSuffix(near, "s") && (len(word) <= 3 || near[0] != word[0] || strings.HasPrefix(word, near))) {
			return ""
		}
		return near
	}

	for i, r := range stem {
		if !strings.ContainsRune(".- ", r) {
			continue
		}

		for _, words := range [][2]string{{stem[:i], stem[i+1:]}, {stem[i+1:], stem[:i]}} {
			switch channel, tag = words[0], languageOf(words[1]); {
			case tag == "", channel == "sms" && tag != words[1] && len(words[1]) == 2: // SMS.cn may be a route
			case usual(channel) != "":
				return usual(channel), tag
			case exists != nil && exists(channel):
				return channel, tag
			}
		}
	}

	return usual(stem), ""
}

// languageOf returns the tag that a word in a file's name stands for, or "".
func languageOf(word string) string {
	word = strings.ReplaceAll(word, ".", "-")
	if _, complete := locale.Parse(word); complete && locale.IsLanguage(word) {
		return word
	}
	return mistakenTags[word]
}
