package baseline

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A span is a range of bytes in a file.
type span struct{ from, to int }

// shownCode has the Go code that user docs show, by file.
type shownCode map[string][]span

func (s shownCode) overlaps(file string, other span) bool {
	return slices.ContainsFunc(s[file], func(own span) bool { return own.from <= other.to && other.from <= own.to })
}

// shownCode finds the release's examples, its Example functions and the manual's snippets.
func (r *Release) shownCode() (shownCode, error) {
	shown := shownCode{}
	for name, text := range r.Files {
		switch {
		case path.Ext(name) != ".go", privateFile.MatchString(name):
		case exampleFile.MatchString(name):
			shown[name] = []span{{0, len(text)}}
		case strings.HasSuffix(name, "_test.go"):
			for _, found := range exampleFunc.FindAllStringIndex(text, -1) {
				shown[name] = append(shown[name], span{found[0], found[1]})
			}
		}
	}

	if err := r.addSnippets(shown); err != nil {
		return nil, err
	}
	return shown, nil
}

// snippetFile matches the files in which TestSnippetsCompile requires a copy of each snippet.
var snippetFile = regexp.MustCompile(`^(internal/test/docs|examples)/.+\.go$|(^|/)example\w*_test\.go$|_guide_test\.go$`)

// addSnippets adds the compiled copy of each snippet. The code around a copy declares the variables that the snippet uses.
func (r *Release) addSnippets(shown shownCode) error {
	sources := map[string]string{}
	for name, text := range r.Files {
		if snippetFile.MatchString(name) {
			sources[name] = oneLine(text)
		}
	}
	names := slices.Sorted(maps.Keys(sources))

	for page, text := range r.Files {
		if !isManualPage(page) {
			continue
		}

		for _, block := range strings.Split(text, "```go\n")[1:] {
			code, _, _ := strings.Cut(block, "```")
			code = oneLine(code)
			i := slices.IndexFunc(names, func(name string) bool { return strings.Contains(sources[name], code) })
			if i < 0 {
				return fmt.Errorf("%s of %s has a snippet without a compiled copy: %s", page, r.Version, code)
			}

			pattern := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(code), " ", `\s+`))
			found := pattern.FindStringIndex(r.Files[names[i]])
			shown[names[i]] = append(shown[names[i]], span{found[0], found[1]})
		}
	}
	return nil
}
