package templates

import (
	"bytes"
	"fmt"
	"html"
	htmltemplate "html/template"
	"regexp"
	"slices"
	"strings"
	"sync"
	"text/template"
	"text/template/parse"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

const (
	maxSchemes = 50
	// failsafe is what html/template prints for a value that it rejects.
	failsafe   = "ZgotmplZ"
	colourPart = `(?:none|[-+]?(?:\d+\.?\d*|\.\d+)(?:%|deg|g?rad|turn)?)`
)

var (
	usualSchemes  = []string{"http", "https", "mailto", "tel", "sms", "cid", "webcal"}
	unsafeSchemes = schemes{"javascript", "vbscript", "data", "blob", "file"}
	validScheme   = lazyregexp.New(`^[a-zA-Z][a-zA-Z0-9+.-]{0,63}$`)

	numericColour = regexp.MustCompile(`(?i)\b(?:rgba?|hsla?|hwb|(?:ok)?l(?:ab|ch))\( *` + colourPart + `(?:(?: *[,/] *| +)` + colourPart + `){2,3} *\)`)
	imageSource   = regexp.MustCompile(`^(\s*)(\S*)([\s\w.]*)$`)
)

// checkSchemes validates Config.URLSchemes.
func checkSchemes(list []string) error {
	rule := ""
	switch {
	case len(list) > maxSchemes:
		rule = fmt.Sprintf("must have at most %d schemes", maxSchemes)
	case slices.ContainsFunc(list, func(s string) bool { return !validScheme.MatchString(s) }):
		rule = `must have schemes such as "shop": a letter and up to 63 letters, digits, '+', '-' and '.', without "://"`
	case slices.ContainsFunc(list, unsafeSchemes.has):
		rule = "must not contain any of " + strings.Join(unsafeSchemes, ", ")
	default:
		return nil
	}

	return &notifyq.InvalidError{Field: "URLSchemes", Rule: rule}
}

type schemes []string

func (s schemes) has(scheme string) bool {
	return slices.ContainsFunc(s, func(own string) bool { return len(own) == len(scheme) && strings.EqualFold(own, scheme) })
}

// allowsURL reports whether url is relative, or has one of the schemes.
func (s schemes) allowsURL(url string) bool {
	scheme, _, found := strings.Cut(url, ":")
	return !found || strings.ContainsAny(scheme, "/?#") || s.has(scheme)
}

// startsWithURL reports whether text starts with a whole URL.
func (s schemes) startsWithURL(text string) bool {
	if strings.HasPrefix(text, noLink) {
		return true
	}

	scheme, rest, found := strings.Cut(text, ":")
	return found && s.has(html.UnescapeString(scheme)) && !strings.HasPrefix(rest, " ")
}

// dropScheme does for the other parts what signScheme does for HTML: a whole URL replaces the "https://" before it.
func (o *output) dropScheme(value string) {
	if !bytes.HasSuffix(o.text, []byte("://")) {
		return
	}

	tail := o.text[max(len(o.text)-schemeLookBehind, 0):]
	start := len(o.text) - len(tail) + bytes.LastIndexAny(tail, "hH")
	inList := len(o.lists) > 0 && o.lists[len(o.lists)-1].start > start
	if inList || start < o.textEnd || !schemeAhead.Match(tail) {
		return
	}

	allowed := schemes(slices.Concat(usualSchemes, o.job.schemes))
	if allowed.startsWithURL(value) {
		o.text = o.text[:start]
		o.cutValues()
	}
}

// located is a string that knows the action that prints it.
type located struct {
	source string
	text   string
}

func (l located) String() string { return l.text }

func locate(source string, value any) any {
	if text, ok := value.(string); ok {
		return located{source: source, text: text}
	}
	return value
}

// asLocated returns the text of any value, with its source if that is known.
func asLocated(value any) located {
	if v, ok := value.(located); ok {
		return v
	}
	if l, ok := value.(link); ok && !strings.Contains(string(l), "\x00") {
		return located{source: "a variable", text: l.String()}
	}
	return located{source: "a variable", text: html.UnescapeString(stockText(value))}
}

// addLocation makes an action pass its source to the filters, if guard has recorded it.
func addLocation(pipe *parse.PipeNode) {
	if last := len(pipe.Cmds) - 1; functionOf(pipe, last) == "_present" {
		pipe.Cmds = append(pipe.Cmds, callNode("_locate", pipe.Cmds[last].Args[1].Copy()))
	}
}

// stockEscaper returns what html/template does to a value between two pieces of HTML.
func stockEscaper(before, after string) func(value any) string {
	parsed := sync.OnceValue(func() *htmltemplate.Template {
		return htmltemplate.Must(htmltemplate.New("").Parse(before + "{{.}}" + after))
	})

	return func(value any) string {
		var out strings.Builder
		if err := parsed().Execute(&out, value); err != nil {
			return failsafe
		}
		return out.String()[len(before) : out.Len()-len(after)]
	}
}

var (
	stockText     = stockEscaper("", "")
	stockCSS      = stockEscaper("<style>", "</style>")
	stockSrcset   = stockEscaper(`<img srcset="`, `">`)
	stockName     = stockEscaper("<a ", ">")
	stockUnquoted = stockEscaper("<a title=", ">")
)

// filters replaces each function of html/template that can print failsafe. Its escapers still run after them. Converting
// values to template.URL instead would also turn off their encoding in a query. If Go renames these functions, its own
// stricter ones apply, and tests fail.
func (s schemes) filters() template.FuncMap {
	const notAllowed = "is not a URL with an allowed scheme"
	urlFilter := newFilter("#", notAllowed, s.filterURL)

	return template.FuncMap{
		"_url":                          fusedFilter(urlFilter),
		"_html_template_urlfilter":      urlFilter,
		"_html_template_srcsetescaper":  newFilter("#", notAllowed, s.filterSrcset),
		"_html_template_cssvaluefilter": newFilter("", "is not a simple CSS value or a colour", cssValue),
		"_html_template_nospaceescaper": newFilter("", "", unquotedValue),

		// Without a name, a value that follows would belong to the previous attribute.
		"_html_template_htmlnamefilter": newFilter("data-removed", "is not a harmless attribute name", attributeName),
	}
}

// fusedFilter returns a function that does the work of _present, _locate and filter. See fuseCalls.
func fusedFilter(filter func(any) string) func(string, any) (string, error) {
	return func(source string, value any) (string, error) {
		value, err := requirePresent(source, value)
		if err != nil {
			return "", err
		}
		return filter(locate(source, value)), nil
	}
}

func cssValue(value any, text string) (string, bool) {
	withoutColours := numericColour.ReplaceAllString(text, " ")
	if withoutColours != text && stockCSS(withoutColours) == withoutColours {
		return text, true
	}

	out := stockCSS(value)
	return out, out != failsafe || text == failsafe
}

func unquotedValue(value any, text string) (string, bool) {
	out := stockUnquoted(value)
	if text == "" || out == "" {
		return signEmpty.with(""), true
	}
	return out, true
}

func attributeName(value any, _ string) (string, bool) {
	out := stockName(value)
	return out, out != failsafe
}

func (s schemes) filterURL(value any, text string) (string, bool) {
	_, trusted := value.(htmltemplate.URL)
	return text, trusted || s.allowsURL(text)
}

func (s schemes) filterSrcset(value any, text string) (string, bool) {
	switch value.(type) {
	case htmltemplate.URL, htmltemplate.Srcset:
		return html.UnescapeString(stockSrcset(value)), true
	}

	images := strings.Split(text, ",")
	for i, image := range images {
		found := imageSource.FindStringSubmatch(image)
		if found == nil {
			return "", false
		}

		space := found[1]
		imageURL := found[2]
		descriptor := found[3]
		if !s.allowsURL(imageURL) {
			return "", false
		}
		images[i] = space + html.UnescapeString(stockSrcset(htmltemplate.URL(imageURL))) + descriptor
	}

	return strings.Join(images, ","), true
}

// newFilter returns a function that prints harmless and a warning for a value that fails check. It keeps the value's notes.
func newFilter(harmless, fault string, check func(value any, text string) (string, bool)) func(any) string {
	return func(value any) string {
		v := asLocated(value)

		var found job // it only collects notes
		if strings.Contains(v.text, noteMark) {
			v.text = string(found.takeNotes([]byte(v.text)))
			value = v.text
		}

		out, ok := check(value, v.text)
		if !ok {
			out = harmless
			found.addNote(note{text: strings.ReplaceAll(v.source, "; ", ";") + " was left out, because it " + fault})
		}

		for _, n := range found.notes {
			out += n.String()
		}
		return out
	}
}
