// Package locale chooses a reader's language, and holds notifyq's own words in each language.
package locale

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/language"
)

// subtags matches a language, a script, a region and the rest. x/text refuses tags that people use, such as en-acme.
var subtags = regexp.MustCompile(`^([a-z]{2,3})(-[a-z]{4})?(-[a-z]{2}|-\d{3})?(-.*)?$`)

// Windows writes zh-CHT, Android pt-rBR, and Java sr_RS_Latn.
var (
	olderChinese = strings.NewReplacer("zh-cht", "zh-hant", "zh-chs", "zh-hans", "zh-cmn", "zh")
	regionFirst  = regexp.MustCompile(`^([a-z]{2,3})-r?([a-z]{2})(-hans|-hant|-latn|-cyrl)?$`)
)

func normalize(tag string) string { return strings.ReplaceAll(strings.ToLower(tag), "_", "-") }

// Parse returns a tag's language, script and region. complete is false if the tag has other parts, as de-formal does.
func Parse(tag string) (t language.Tag, complete bool) {
	tag = olderChinese.Replace(normalize(tag))
	tag = regionFirst.ReplaceAllString(tag, "$1$3-$2")

	m := subtags.FindStringSubmatch(tag)
	if m == nil {
		return language.Und, false
	}

	base := m[1]
	script := m[2]
	region := m[3]
	rest := m[4]

	t, err := language.Parse(base + script + region)
	if err != nil {
		return language.Make(base), false
	}
	return t, rest == ""
}

// IsLanguage reports whether a file name's suffix, such as "de-ch", "zh-hans" or "fil", is a language, unlike "ios", "web"
// or "bulk".
func IsLanguage(suffix string) bool {
	code, _, _ := strings.Cut(normalize(suffix), "-")
	t, _ := Parse(code)
	if t == language.Und {
		return false
	}
	if len(code) == 2 {
		return true
	}

	// Most words of three letters are the code of some language, so those must be in CLDR.
	_, known := language.CompactIndex(t)
	return known && t.String() == code && code != "sms"
}

// Nearest returns the index of the nearest available language that a reader of wanted understands, or -1. Tags are in any
// case, with - or _. It does not use x/text's matcher, which offers Russian to a reader of Ukrainian.
func Nearest(wanted string, available []string) int {
	const closenessWeight = 1 << 16 // more than the length of a tag

	wanted = normalize(wanted)
	spoken := spokenAs(wanted)

	best := -1
	bestScore := 0
	for i, tag := range available {
		tag = normalize(tag)
		if tag == "" {
			continue
		}
		if tag == wanted {
			return i
		}

		score := 0
		isPrefix := strings.HasPrefix(wanted, tag+"-")
		if isPrefix {
			score = len(tag) // decides between equals, and makes zh the last resort for zh-TW
		}
		if spokenAs(tag) == spoken {
			score += closeness(wanted, tag, isPrefix) * closenessWeight
		}

		winsTie := score == bestScore && best >= 0 && tag < normalize(available[best])
		if score > bestScore || winsTie {
			best = i
			bestScore = score
		}
	}

	return best
}

var aliases = map[string]string{
	"nb": "no",
	"nn": "no",
	"iw": "he",
	"in": "id",
	"tl": "fil",
	"ji": "yi",
	"mo": "ro",
	"sh": "sr",
}

// spokenAs gives one value to all the codes of a language, such as he, iw and heb.
func spokenAs(tag string) string {
	code, _, _ := strings.Cut(tag, "-")
	if len(code) == 3 { // parsing every tag would take most of a lookup's time
		if base, _, _ := language.All.Make(code).Raw(); base != (language.Base{}) {
			code = base.String()
		}
	}
	return cmp.Or(aliases[code], code)
}

// The results of closeness, from worst to best.
const (
	unsuitable     = iota
	otherNorwegian // nb for nn
	otherRegion
	usualRegion   // es-ES for es-MX
	siblingRegion // es-AR for es-MX
	noRegion
	parentRegion // es-419 for es-MX
	sameRegion
)

// closeness ranks how well offered suits a reader of wanted. Both are tags of one language.
func closeness(wanted, offered string, prefix bool) int {
	wantedTag, _ := Parse(wanted)
	script, _ := wantedTag.Script()
	base, _, region := wantedTag.Raw()

	offeredTag, complete := Parse(offered)
	offeredScript, _ := offeredTag.Script()
	offeredBase, _, offeredRegion := offeredTag.Raw()

	switch {
	case script != offeredScript:
		return unsuitable
	case !complete && !prefix: // en-acme is only for those who ask for it
		return unsuitable
	case (base.String() == "nn") != (offeredBase.String() == "nn"):
		return otherNorwegian
	case !complete, offeredRegion == region:
		return sameRegion
	case offeredRegion == language.Region{}:
		return noRegion
	}

	// The regions differ, so rank them by how CLDR relates them.
	family := regionsOf(wantedTag)
	inFamily := func(r language.Region) bool { return slices.Contains(family, r) }
	bare, _ := language.Compose(base, script)
	usual, _ := bare.Region()

	switch {
	case inFamily(offeredRegion):
		return parentRegion
	case slices.ContainsFunc(regionsOf(offeredTag), inFamily):
		return siblingRegion
	case offeredRegion == usual:
		return usualRegion
	default:
		return otherRegion
	}
}

// regionsOf returns the regions of a tag and of its parents in CLDR.
func regionsOf(t language.Tag) []language.Region {
	var all []language.Region
	for ; t != language.Und; t = t.Parent() {
		if _, _, region := t.Raw(); region != (language.Region{}) {
			all = append(all, region)
		}
	}
	return all
}
