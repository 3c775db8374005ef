package released_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// surface is the public contract: a list of words describing each name. Most words are guarantees and must not be removed.
// These are limits, which must not get narrower:
//
//	required         it has to be given
//	optional         a response member may be absent
//	nullable         a response member may be null
//	from N, to N     the least and the most; of texts and lists their length
//	takes X          one of the values that are taken; without any, all are
type surface map[string][]string

// add records words for a name.
func (s surface) add(name string, words ...string) {
	for _, word := range words {
		if !slices.Contains(s[name], word) {
			s[name] = append(s[name], word)
		}
	}
	if len(words) == 0 && s[name] == nil {
		s[name] = []string{}
	}
}

// String returns one sorted line per name.
func (s surface) String() string {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		text.WriteString(name)
		if words := slices.Sorted(slices.Values(s[name])); len(words) > 0 {
			text.WriteString(": " + strings.Join(words, ", "))
		}
		text.WriteByte('\n')
	}
	return text.String()
}

func parse(text string) surface {
	s := make(surface)
	for line := range strings.Lines(text) {
		name, words, some := strings.Cut(strings.TrimSpace(line), ": ")
		if some {
			s.add(name, strings.Split(words, ", ")...)
		} else {
			s.add(name)
		}
	}
	return s
}

// brokenBy returns the breaking changes from s to today. A removed name also covers its parts.
func (s surface) brokenBy(today surface) []string {
	var found []string
	for name, words := range s {
		now, there := today[name]
		if !there && (today.hasOwner(name) || !s.hasOwner(name)) {
			found = append(found, name+" is gone")
		}
		if !there {
			continue
		}
		for _, change := range broken(words, now) {
			found = append(found, name+": "+change)
		}
	}
	for name, words := range today {
		if _, known := s[name]; !known && slices.Contains(words, "required") && s.hasOwner(name) {
			found = append(found, name+" is new and required")
		}
	}
	slices.Sort(found)
	return found
}

// hasOwner reports whether the parent of name exists. A top-level name belongs to the program.
func (s surface) hasOwner(name string) bool {
	end := strings.LastIndexAny(name, " .")
	if end < 0 {
		return true
	}
	_, there := s[name[:end]]
	return there
}

func broken(old, now []string) (changes []string) {
	chosen := func(words []string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return strings.HasPrefix(word, "takes ") })
	}
	for _, word := range old {
		kind, _, _ := strings.Cut(word, " ")
		switch kind {
		case "required", "optional", "nullable", "from", "to":
			continue
		case "takes":
			if !chosen(now) {
				continue
			}
		}
		if !slices.Contains(now, word) {
			changes = append(changes, "no longer "+word)
		}
	}
	for _, word := range now {
		kind, _, _ := strings.Cut(word, " ")
		narrower := false
		switch kind {
		case "required", "optional", "nullable":
			narrower = !slices.Contains(old, word)
		case "from":
			narrower = limit(now, kind, 0) > limit(old, kind, math.Inf(-1))
		case "to":
			narrower = limit(now, kind, 0) < limit(old, kind, math.Inf(1))
		case "takes":
			narrower = !chosen(old)
		}
		if narrower {
			changes = append(changes, "now "+word)
		}
	}
	return changes
}

func limit(words []string, kind string, none float64) float64 {
	for _, word := range words {
		if text, is := strings.CutPrefix(word, kind+" "); is {
			if n, err := strconv.ParseFloat(text, 64); err == nil {
				return n
			}
		}
	}
	return none
}

func TestOnlyBreakingChangesAreReported(t *testing.T) {
	t.Parallel()
	released := parse("POST /a\nPOST /a body: object\nPOST /a body.b: from 1, string, to 9\nPOST /a body.c: takes X, takes Y\n")
	for change, want := range map[string]string{
		"": "", "POST /a body.b: string": "", "POST /a body.b: from 0, string, to 10": "", "POST /a body.new: string": "",
		"POST /new body.a: required": "", "POST /a body.c: takes X, takes Y, takes Z": "", "POST /a body.c": "",
		"POST /a body.b: integer":            "POST /a body.b: no longer string",
		"POST /a body.b: required, string":   "POST /a body.b: now required",
		"POST /a body.b: string, to 8":       "POST /a body.b: now to 8",
		"POST /a body.b: string, takes X":    "POST /a body.b: now takes X",
		"POST /a body.c: takes X":            "POST /a body.c: no longer takes Y",
		"POST /a body.c: from 2, to 3":       "POST /a body.c: now from 2 POST /a body.c: now to 3",
		"POST /a body.new: required, string": "POST /a body.new is new and required",
		"POST /a query:q: required":          "POST /a query:q is new and required",
	} {
		today := maps.Clone(released)
		maps.Copy(today, parse(change))
		require.Equal(t, want, strings.Join(released.brokenBy(today), " "), change)
	}
	require.Equal(t, []string{"POST /a is gone"}, released.brokenBy(surface{}))
	require.Equal(t, released, parse(fmt.Sprint(released)))
}
