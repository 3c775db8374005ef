package locale

import (
	"slices"
	"strings"

	"golang.org/x/text/language"
)

// Page is the words of a web page, and the attributes of its html element.
type Page struct {
	Words
	Lang string
	Dir  string
}

// Page chooses by the user's stored locale, then by the Accept-Language header, and then by the default locale.
func (c *Catalogue) Page(stored, acceptLanguage, defaultLocale string) Page {
	wanted := slices.Concat([]string{stored}, acceptedLanguages(acceptLanguage), []string{defaultLocale})
	return c.page("page.", wanted)
}

// Inbox is like Page, but prefers the language of the page around the inbox. It also returns the texts of the keys inbox.*,
// without that prefix.
func (c *Catalogue) Inbox(around, stored, acceptLanguage, defaultLocale string) (Page, map[string]string) {
	wanted := slices.Concat([]string{around, stored}, acceptedLanguages(acceptLanguage), []string{defaultLocale})
	p := c.page("inbox.", wanted)

	texts := map[string]string{}
	for key := range builtIn().languages["en"] {
		if name, ok := strings.CutPrefix(key, "inbox."); ok {
			texts[name] = p.Text(key)
		}
	}
	return p, texts
}

// page takes Lang and Dir from the best language that has a key with the prefix.
func (c *Catalogue) page(prefix string, wanted []string) Page {
	p := Page{Words: c.In(wanted...)}
	t := language.English
	for _, tag := range slices.Backward(p.tags) {
		for key := range c.orBuiltIn().languages[tag] {
			if strings.HasPrefix(key, prefix) { // a file may translate only digests
				t, _ = Parse(tag)
				break
			}
		}
	}

	p.Lang = t.String()
	p.Dir = Direction(t.String())
	return p
}

// acceptedLanguages returns the languages in the first 200 bytes of an Accept-Language header, best first.
func acceptedLanguages(header string) []string {
	const maxBytes = 200
	if len(header) > maxBytes {
		header = header[:max(strings.LastIndexByte(header[:maxBytes], ','), 0)]
	}

	valid := slices.DeleteFunc(strings.Split(header, ","), func(entry string) bool {
		_, _, err := language.ParseAcceptLanguage(entry) // one unknown tag would fail the whole header
		return err != nil
	})

	tags, _, _ := language.ParseAcceptLanguage(strings.Join(valid, ","))

	var wanted []string
	for _, t := range tags {
		wanted = append(wanted, t.String())
	}
	return wanted
}
