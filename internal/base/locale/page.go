package locale

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/text/language"
)

// Page is the words of a web page, and the attributes of its html element.
type Page struct {
	Words
	Lang, Dir string
}

// Page chooses by the user's stored locale, then by the Accept-Language header, and then by the default locale.
func (c *Catalogue) Page(stored, acceptLanguage, defaultLocale string) Page {
	p := Page{Words: c.In(slices.Concat([]string{stored}, accepted(acceptLanguage), []string{defaultLocale})...), Dir: "ltr"}
	t := language.English
	for _, tag := range slices.Backward(p.tags) {
		for key := range cmp.Or(c, builtIn()).languages[tag] {
			if strings.HasPrefix(key, "page.") { // a file may translate only digests
				t, _ = Parse(tag)
				break
			}
		}
	}
	if script, _ := t.Script(); slices.Contains([]string{"Adlm", "Arab", "Hebr", "Nkoo", "Syrc", "Thaa"}, script.String()) {
		p.Dir = "rtl"
	}
	p.Lang = t.String()
	return p
}

// accepted returns the languages in the first 200 bytes of an Accept-Language header, best first.
func accepted(header string) (wanted []string) {
	const maxBytes = 200
	if len(header) > maxBytes {
		header = header[:max(strings.LastIndexByte(header[:maxBytes], ','), 0)]
	}
	valid := slices.DeleteFunc(strings.Split(header, ","), func(entry string) bool {
		_, _, err := language.ParseAcceptLanguage(entry) // one unknown tag would fail the whole header
		return err != nil
	})
	tags, _, _ := language.ParseAcceptLanguage(strings.Join(valid, ","))
	for _, t := range tags {
		wanted = append(wanted, t.String())
	}
	return wanted
}
