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
	m := subtags.FindStringSubmatch(regionFirst.ReplaceAllString(olderChinese.Replace(normalize(tag)), "$1$3-$2"))
	if m == nil {
		return language.Und, false
	}

	if t, err := language.Parse(m[1] + m[2] + m[3]); err == nil {
		return t, m[4] == ""
	}

	return language.Make(m[1]), false
}

// IsLanguage reports whether a file name's suffix, such as "de-ch", "zh-hans" or "fil", is a language, unlike "ios", "web"
// or "bulk".
func IsLanguage(suffix string) bool {
	code, _, _ := strings.Cut(normalize(suffix), "-")
	t, _ := Parse(code)
	// Most words of three letters are the code of some language, so those must be in CLDR.
	_, known := language.CompactIndex(t)
	return t != language.Und && (len(code) == 2 || (known && t.String() == code && code != "sms"))
}

// Nearest returns the index of the nearest available language that a reader of wanted understands, or -1. Tags are in any
// case, with - or _. It does not use x/text's matcher, which offers Russian to a reader of Ukrainian.
func Nearest(wanted string, available []string) int {
	wanted = normalize(wanted)
	best := -1
	bestScore := 0
	spoken := spokenAs(wanted)

	for i, tag := range available {
		score := 0
		tag = normalize(tag)
		if tag == "" {
			continue
		} else if tag == wanted {
			return i
		} else if strings.HasPrefix(wanted, tag+"-") {
			score = len(tag) // decides between equals, and makes zh the last resort for zh-TW
		}

		if spokenAs(tag) == spoken {
			score += closeness(wanted, tag, score > 0) << 16
		}
		if score > bestScore || (score == bestScore && best >= 0 && tag < normalize(available[best])) {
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

// closeness ranks two tags of one language. It is 0 if offered does not suit a reader of wanted.
func closeness(wanted, offered string, prefix bool) int {
	w, _ := Parse(wanted)
	o, complete := Parse(offered)
	script, _ := w.Script()
	offeredScript, _ := o.Script()
	base, _, region := w.Raw()
	offeredBase, _, offeredRegion := o.Raw()

	switch {
	case script != offeredScript, !complete && !prefix: // en-acme is only for those who ask for it
		return 0
	case (base.String() == "nn") != (offeredBase.String() == "nn"):
		return 1
	case !complete, offeredRegion == region:
		return 7
	case offeredRegion == language.Region{}:
		return 5
	}

	bare, _ := language.Compose(base, script)
	usual, _ := bare.Region()
	switch family := regions(w); {
	case slices.Contains(family, offeredRegion): // es-419 for es-MX
		return 6
	case slices.ContainsFunc(regions(o), func(r language.Region) bool { return slices.Contains(family, r) }): // es-AR for es-MX
		return 4
	case offeredRegion == usual:
		return 3
	}

	return 2
}

// regions returns the regions of a tag and of its parents in CLDR.
func regions(t language.Tag) (all []language.Region) {
	for ; t != language.Und; t = t.Parent() {
		if _, _, region := t.Raw(); region != (language.Region{}) {
			all = append(all, region)
		}
	}
	return all
}
