package templates

import (
	"bytes"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/html"
)

// maxRowBytes tells a row of data, which stays on one line, from the columns of a layout.
const maxRowBytes = 100

var (
	voidElements   = strings.Fields("area base br col embed hr img input link meta source track wbr")
	unseenElements = strings.Fields("title style script noscript template xml iframe noembed noframes")
	paragraphs     = strings.Fields("p h1 h2 h3 h4 h5 h6 table ul ol dl pre blockquote hr")
	lineElements   = strings.Fields("div tr li dt dd center caption section article main header footer nav aside address figure figcaption " +
		"form fieldset legend details summary option")
)

// element is an element that has not ended.
type element struct {
	name      string
	href      string
	selectors []string // see cascade.enter
	look      look     // with what it inherits

	// pixels is the size of its font, and smaller compares that with the word before it.
	pixels      float64
	smaller     bool
	start       int // in the text
	struckStart int // in the struck-out text
	links       int // before its start
	counter     counter
}

// omitted reports whether the element's own links and images are left out.
func (e element) omitted() bool { return e.look&(hidden|struck) != 0 }

// textWriter keeps its own stack, because html.Parse refuses deep nesting and is not linear.
type textWriter struct {
	formats    formats
	page, rest string // the rest follows the current token
	text       []byte
	space      bool            // is due before the next word
	apart      func(rune) bool // a space is due between two such characters
	afterURL   bool
	pixels     float64 // of the last word
	breaks     int     // are due before the next word
	inRow      bool    // the next word continues a table row's line, although its cell may start with a paragraph
	bullet     string
	open       []element
	depths     map[string]int // of open elements, by name
	styles     cascade

	struck      []byte // is not written yet; see endStruck
	links       int
	listLengths map[int]int
}

// textOf is formats.textOf for a page in an unknown language.
func textOf(page string) string { return formats{}.textOf(page) }

// textOf returns the text and links of a page, as a client other than Outlook shows them.
func (f formats) textOf(page string) string { return f.textLike(&derivedText{}, page) }

// derivedText is the text of one page, with what spares work for similar pages.
type derivedText struct {
	tokenizedPage
	styles  parsedStyles
	formats formats
	text    string
}

// derivedSize estimates the memory for a derivedText. It has the page, its unescaped tokens and its text.
func derivedSize(page string) int {
	const perToken, perAttribute, perRule = 200, 100, 150
	return 3*len(page) + 2*perToken*strings.Count(page, "<") + perAttribute*strings.Count(page, "=") + perRule*strings.Count(page, "{")
}

func (f formats) derive(page string) *derivedText {
	d := &derivedText{tokenizedPage: *tokenize(page), formats: f}
	d.styles = parsedStyles{sheets: map[string][]rule{}, inline: map[string]textStyle{}, recording: true}
	d.text = f.textLike(d, page)
	d.styles.recording = false
	return d
}

// textLike is textOf. It is faster if page resembles the similar one, which never changes the result.
func (f formats) textLike(similar *derivedText, page string) string {
	if similar.text != "" && similar.formats == f && similar.page == page {
		return similar.text
	}

	w := &textWriter{
		formats: f,
		page:    page,
		rest:    page,
		open:    []element{{pixels: usualPixels}},
		depths:  map[string]int{},
	}

	w.styles = cascade{parsed: similar.styles, rules: map[string][]rule{}, open: map[string]int{}}
	w.text = make([]byte, 0, len(similar.text)*9/8)
	for t := range similar.tokensOf(page) {
		w.rest = w.rest[len(t.raw):]
		switch parent := w.parent(); {
		case t.starts():
			w.start(t)
		case t.Type == html.EndTagToken:
			w.end(t.Data)
		case t.Type != html.TextToken:
		case parent.name == "style":
			w.styles.read(t.Data)
		case !parent.omitted():
			w.write(t.Data, parent.look&keepsLines != 0)
		case parent.look&hidden == 0:
			w.strike(t.Data)
		}
	}

	for len(w.open) > 1 {
		w.end(w.parent().name)
	}

	w.endStruck("")
	return string(w.text)
}

func (w *textWriter) parent() *element { return &w.open[len(w.open)-1] }

func (w *textWriter) start(t token) {
	// These elements may omit their end tags.
	if w.parent().name == "p" && (slices.Contains(paragraphs, t.Data) || slices.Contains(lineElements, t.Data)) {
		w.end("p")
	}
	if t.Data == "a" || (w.parent().name == t.Data && slices.Contains([]string{"li", "td", "th", "tr"}, t.Data)) {
		w.end(t.Data)
	}

	w.endStruckAt(t.Data)
	parent := w.parent()
	e := element{name: t.Data, start: len(w.text), struckStart: len(w.struck), links: w.links}
	own, selectors := w.styles.enter(t)
	e.selectors = selectors
	e.pixels = own.pixels(parent.pixels)
	e.smaller = e.pixels > 0 && e.pixels < 0.85*w.pixels

	e.look = own.look | parent.look&(hidden|struck|keepsLines) | ownLine.when(parent.look&spacesChildren != 0) |
		hidden.when(slices.Contains(unseenElements, t.Data) || t.has("hidden"))
	if e.look&(raised|lowered) != 0 && !e.omitted() { // it replaces nothing
		w.endStruck("")
		e.start = len(w.text)
	}

	switch href := strings.TrimSpace(t.attr("href")); {
	case e.look&hidden != 0:
	case t.Data == "li":
		w.bullet = parent.counter.bullet(t)
	case t.Data == "br":
		w.breaks++
	case e.omitted():
	case t.Data == "a":
		w.links++
		if !strings.HasPrefix(href, "#") && href != noLink {
			e.href = href
			w.space = w.space || bytes.HasSuffix(w.text, []byte(")"))
		}
	case t.Data == "td" || t.Data == "th":
		row := w.text[parent.start:]
		w.inRow = w.inRow || (len(row) > 0 && len(row) <= maxRowBytes && !bytes.Contains(bytes.TrimSpace(row), []byte("\n")))
	case t.Data == "img":
		w.write(" "+t.attr("alt")+" ", false)
	case t.Data == "ol":
		e.counter = w.counterOf(t)
	}

	w.separate(e, spaceBefore)
	if slices.Contains(voidElements, t.Data) || (t.Type != html.StartTagToken && e.omitted()) {
		w.styles.leave(e.selectors)
		return
	}

	w.open = append(w.open, e)
	w.depths[e.name]++
}

// end ends the innermost element with that name, and those inside it.
func (w *textWriter) end(name string) {
	for depth := w.depths[name]; depth > 0 && w.depths[name] == depth; {
		e := *w.parent()
		w.endStruckAt(e.name)

		if e.href != "" {
			w.endStruck("")
		}

		w.open = w.open[:len(w.open)-1]
		w.depths[e.name]--
		w.styles.leave(e.selectors)

		if (e.smaller || e.look&(raised|lowered) != 0) && e.name != "td" && e.name != "th" {
			if e.look&struck != 0 {
				w.struck = w.withScript(w.struck, min(e.struckStart, len(w.struck)), e)
			} else {
				w.text = w.withScript(w.text, e.start, e)
			}
		}

		switch label := bytes.TrimSpace(w.text[e.start:]); {
		case e.name == "li":
			w.bullet = ""
		case e.name == "tr":
			w.inRow = w.inRow && len(w.text) == e.start
		case e.href == "":
		case string(label) == e.href:
			w.afterURL = true
		case len(label) == 0:
			w.space = true
			w.word(e.href)
			w.space = true
		default:
			w.text = append(w.text, " ("+e.href+")"...)
		}

		w.separate(e, spaceAfter)
	}
}

func (w *textWriter) separate(e element, side look) {
	switch {
	case e.look&hidden != 0:
	case slices.Contains(paragraphs, e.name):
		w.breaks = 2
	case slices.Contains(lineElements, e.name):
		w.breaks = max(w.breaks, 1)
	case e.name == "td" || e.name == "th":
		w.space = true
	case e.look&ownLine != 0:
		w.apart = isAlphanumeric
	case e.look&side != 0 && e.look&(raised|lowered) == 0 && w.apart == nil: // a highlight inside a word also has padding
		w.apart = unicode.IsDigit
	}
}

func isAlphanumeric(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

func (w *textWriter) write(text string, pre bool) {
	for {
		run := 0 // ASCII words with single spaces between them are written as one
		for run+1 < len(text) && (isGraphic(text[run]) || (run > 0 && text[run] == ' ' && isGraphic(text[run+1]))) {
			run++
		}

		end := run + strings.IndexFunc(text[run:], unicode.IsSpace)
		if end < run {
			w.word(text)
			return
		}

		w.word(text[:end])
		w.space = true
		if pre && text[end] == '\n' {
			w.breaks++
		}

		_, size := utf8.DecodeRuneInString(text[end:])
		text = text[end+size:]
	}
}

func isGraphic(b byte) bool { return b > ' ' && b <= '~' }

// word skips the invisible characters that pad a preheader. Inside a word they have a meaning, as in Persian and emoji.
func (w *textWriter) word(s string) {
	if s == "" || (s[0] >= utf8.RuneSelf && strings.Trim(s, "\u00AD\u034F\u200B\u200C\u200D\u200E\u200F\u2060\u2800\uFEFF") == "") {
		return
	}

	w.endStruck(s)
	if w.apart != nil || w.afterURL {
		last, _ := utf8.DecodeLastRune(w.text)
		first, _ := utf8.DecodeRuneInString(s)
		w.space = w.space || (w.afterURL && isAlphanumeric(first)) || (w.apart != nil && w.apart(last) && w.apart(first))
		w.apart = nil
		w.afterURL = false
	}

	if len(w.text) > 0 && w.breaks > 0 && !w.inRow {
		w.text = append(w.text, "\n\n"[:min(w.breaks, 2)]...)
	} else if len(w.text) > 0 && w.space {
		w.text = append(w.text, ' ')
	}

	w.text = append(append(w.text, w.bullet...), s...)
	w.pixels = w.parent().pixels
	w.space = false
	w.inRow = false
	w.breaks = 0
	w.bullet = ""
}

// strike holds back struck-out text, with the space before it.
func (w *textWriter) strike(text string) {
	if w.space {
		w.struck = append(w.struck, ' ')
	}
	w.struck = append(w.struck, text...)
	w.space = false
	w.pixels = w.parent().pixels
}

// endStruck omits a struck-out name if the next word replaces it, as in "<s>Monday</s> Tuesday". Any other text is marked, because
// the sentence may need it, as in "Was <s>$30</s> $20".
func (w *textWriter) endStruck(next string) {
	if len(w.struck) == 0 {
		return
	}

	whole := string(w.struck)
	w.struck = w.struck[:0]
	words := strings.Join(strings.Fields(whole), " ")
	if words == "" || (isCapitalized(words) && isCapitalized(next)) {
		w.space = w.space || words != whole
		return
	}

	spaceFollows := w.space || strings.TrimRightFunc(whole, unicode.IsSpace) != whole
	w.space = strings.TrimLeftFunc(whole, unicode.IsSpace) != whole
	w.word("~~" + words + "~~")
	w.space = spaceFollows
}

// endStruckAt ends struck-out text at a tag that starts a new line or cell.
func (w *textWriter) endStruckAt(name string) {
	if len(w.struck) == 0 {
		return
	}
	if name == "br" || name == "td" || name == "th" || slices.Contains(paragraphs, name) || slices.Contains(lineElements, name) {
		w.endStruck("")
	}
}

func isCapitalized(s string) bool {
	first, _ := utf8.DecodeRuneInString(s)
	return unicode.IsUpper(first)
}
