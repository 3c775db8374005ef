package templates

import (
	"regexp"
	"slices"
	"strconv"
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
	lineElements   = strings.Fields("div tr li dt dd center caption section article main header footer nav aside address figure figcaption")

	hiddenStyle = regexp.MustCompile(`(?i)(?:^|[;\s])(?:display\s*:\s*none|visibility\s*:\s*hidden|(?:opacity|max-height)\s*:\s*0(?:px)?\s*(?:[;!]|$))`)
	keepsLines  = regexp.MustCompile(`(?i)white-space\s*:\s*(?:pre|break-spaces)`)
)

// element is an element that has not ended.
type element struct {
	name, href  string
	scope       string // starts the selectors of the digest item that contains it
	start       int    // in the text
	hidden, pre bool
	number      int // of a numbered list's next item
}

// textWriter keeps its own stack, because html.Parse refuses deep nesting and is not linear.
type textWriter struct {
	text   strings.Builder
	space  bool // is due before the next word
	breaks int  // are due before the next word
	inRow  bool // the next word continues a table row's line, although its cell may start with a paragraph
	bullet string
	open   []element
	depths map[string]int  // of open elements, by name
	hides  map[string]bool // by CSS selector
}

// textOf returns the text and links of a page, as a client other than Outlook shows them.
func textOf(page string) string {
	w := &textWriter{open: []element{{}}, depths: map[string]int{}, hides: map[string]bool{}}
	for t := range tokens(page) {
		switch parent := w.parent(); {
		case t.starts():
			w.start(t)
		case t.Type == html.EndTagToken:
			w.end(t.Data)
		case t.Type != html.TextToken:
		case parent.name == "style":
			w.readStyles(t.Data)
		case !parent.hidden:
			w.write(t.Data, parent.pre)
		}
	}
	for len(w.open) > 1 {
		w.end(w.parent().name)
	}
	return w.text.String()
}

func (w *textWriter) parent() *element { return &w.open[len(w.open)-1] }

// readStyles finds the selectors that hide an element, such as a preheader. It skips media queries.
func (w *textWriter) readStyles(css string) {
	depth := 0
	for rule := range strings.SplitSeq(css, "}") {
		depth += strings.Count(rule, "{")
		if selectors, style, _ := strings.Cut(rule, "{"); depth == 1 && hiddenStyle.MatchString(style) {
			for selector := range strings.SplitSeq(selectors[strings.LastIndexAny(selectors, "/;")+1:], ",") {
				w.hides[strings.TrimSpace(selector)] = true
			}
		}
		depth = max(depth-1, 0)
	}
}

func (w *textWriter) start(t token) {
	// These elements may omit their end tags.
	if w.parent().name == "p" && (slices.Contains(paragraphs, t.Data) || slices.Contains(lineElements, t.Data)) {
		w.end("p")
	}
	if t.Data == "a" || w.parent().name == t.Data && slices.Contains([]string{"li", "td", "th", "tr"}, t.Data) {
		w.end(t.Data)
	}
	parent := w.parent()
	e := element{name: t.Data, start: w.text.Len(), pre: parent.pre || t.Data == "pre" || keepsLines.MatchString(t.attr("style"))}
	if e.scope = parent.scope; strings.HasPrefix(t.attr("class"), itemClass) {
		e.scope = "." + t.attr("class") + " "
	}
	e.hidden = parent.hidden || w.isHidden(t, "") || e.scope != "" && w.isHidden(t, e.scope)
	switch href := strings.TrimSpace(t.attr("href")); {
	case e.hidden:
	case t.Data == "a" && !strings.HasPrefix(href, "#") && href != noLink:
		e.href, w.space = href, w.space || strings.HasSuffix(w.text.String(), ")")
	case t.Data == "td" || t.Data == "th":
		row := w.text.String()[parent.start:]
		w.inRow = w.inRow || row != "" && len(row) <= maxRowBytes && !strings.Contains(strings.TrimSpace(row), "\n")
	case t.Data == "br":
		w.breaks++
	case t.Data == "img":
		w.write(" "+t.attr("alt")+" ", false)
	case t.Data == "ol":
		e.number = 1
	case t.Data == "li" && parent.number > 0:
		w.bullet = strconv.Itoa(parent.number) + ". "
		parent.number++
	case t.Data == "li":
		w.bullet = "- "
	}
	w.separate(e)
	if !slices.Contains(voidElements, t.Data) && (t.Type == html.StartTagToken || !e.hidden) {
		w.open = append(w.open, e)
		w.depths[e.name]++
	}
}

func (w *textWriter) isHidden(t token, scope string) bool {
	for class := range strings.FieldsSeq(t.attr("class")) {
		if w.hides[scope+"."+class] || t.DataAtom != 0 && w.hides[scope+t.Data+"."+class] {
			return true
		}
	}
	return slices.Contains(unseenElements, t.Data) || hiddenStyle.MatchString(t.attr("style")) ||
		slices.ContainsFunc(t.Attr, func(a html.Attribute) bool { return a.Key == "hidden" })
}

// end ends the innermost element with that name, and those inside it.
func (w *textWriter) end(name string) {
	for depth := w.depths[name]; depth > 0 && w.depths[name] == depth; {
		e := *w.parent()
		w.open = w.open[:len(w.open)-1]
		w.depths[e.name]--
		switch label := strings.TrimSpace(w.text.String()[e.start:]); {
		case e.name == "li":
			w.bullet = ""
		case e.name == "tr":
			w.inRow = w.inRow && w.text.Len() == e.start
		case e.href == "" || label == e.href:
		case label == "":
			w.space = true
			w.word(e.href)
			w.space = true
		default:
			w.text.WriteString(" (" + e.href + ")")
		}
		w.separate(e)
	}
}

func (w *textWriter) separate(e element) {
	switch {
	case e.hidden:
	case slices.Contains(paragraphs, e.name):
		w.breaks = 2
	case slices.Contains(lineElements, e.name):
		w.breaks = max(w.breaks, 1)
	case e.name == "td" || e.name == "th":
		w.space = true
	}
}

func (w *textWriter) write(text string, pre bool) {
	for {
		run := 0 // ASCII words with single spaces between them are written as one
		for run+1 < len(text) && (isGraphic(text[run]) || run > 0 && text[run] == ' ' && isGraphic(text[run+1])) {
			run++
		}
		end := run + strings.IndexFunc(text[run:], unicode.IsSpace)
		if end < run {
			w.word(text)
			return
		}
		w.word(text[:end])
		if w.space = true; pre && text[end] == '\n' {
			w.breaks++
		}
		_, size := utf8.DecodeRuneInString(text[end:])
		text = text[end+size:]
	}
}

func isGraphic(b byte) bool { return b > ' ' && b <= '~' }

// word skips the invisible characters that pad a preheader. Inside a word they have a meaning, as in Persian and emoji.
func (w *textWriter) word(s string) {
	if s == "" || s[0] >= utf8.RuneSelf && strings.Trim(s, "\u00AD\u034F\u200B\u200C\u200D\u200E\u200F\u2060\u2800\uFEFF") == "" {
		return
	}
	if w.text.Len() > 0 && w.breaks > 0 && !w.inRow {
		w.text.WriteString("\n\n"[:min(w.breaks, 2)])
	} else if w.text.Len() > 0 && w.space {
		w.text.WriteByte(' ')
	}
	w.text.WriteString(w.bullet)
	w.text.WriteString(s)
	w.space, w.inRow, w.breaks, w.bullet = false, false, 0, ""
}
