package templates

import (
	"iter"
	"slices"
	"strings"

	"golang.org/x/net/html"
)

type token struct {
	html.Token
	raw string
}

func tokens(page string) iter.Seq[token] { return new(tokenizedPage).tokensOf(page) }

func (t token) isStartTag() bool {
	return t.Type == html.StartTagToken || t.Type == html.SelfClosingTagToken
}

// isBlank reports whether t shows nothing, and may stand anywhere.
func (t token) isBlank() bool {
	return t.Type == html.CommentToken || (t.Type == html.TextToken && strings.Trim(t.raw, spaces+"\uFEFF") == "")
}

func (t token) attr(name string) string {
	if i := slices.IndexFunc(t.Attr, func(a html.Attribute) bool { return a.Key == name }); i >= 0 {
		return t.Attr[i].Val
	}
	return ""
}

func (t token) hasAttr(attribute string) bool {
	return slices.ContainsFunc(t.Attr, func(a html.Attribute) bool { return a.Key == attribute })
}

// A tokenizedPage lets similar pages skip the tokenizer wherever they have the same bytes. It is immutable.
type tokenizedPage struct {
	page    string
	tokens  []token
	offsets []int          // of the tokens
	indexes map[string]int // of the first token with each source
}

func tokenize(page string) *tokenizedPage {
	p := &tokenizedPage{page: page, indexes: map[string]int{}}
	offset := 0
	for t := range tokens(page) {
		if _, seen := p.indexes[t.raw]; !seen {
			p.indexes[t.raw] = len(p.tokens)
		}
		p.tokens = append(p.tokens, t)
		p.offsets = append(p.offsets, offset)
		offset += len(t.raw)
	}

	return p
}

// tokensOf returns the tokens of any page. The caller must not modify their attributes.
func (p *tokenizedPage) tokensOf(page string) iter.Seq[token] {
	return func(yield func(token) bool) {
		var tokenizer *html.Tokenizer // nil after a known token
		var t token
		offset := 0
		for next := 0; ; next++ {
			if p.continues(next, t, page[offset:]) {
				t = p.tokens[next]
				tokenizer = nil
			} else {
				if tokenizer == nil {
					tokenizer = tokenizerAfter(t, page, offset)
				}

				if tokenizer.Next() == html.ErrorToken {
					return
				}

				raw := page[offset : offset+len(tokenizer.Raw())]
				t = token{Token: tokenizer.Token(), raw: raw}

				// If the pages have diverged, continue after the same token of the known page.
				diverged := next >= len(p.tokens) || p.tokens[next].raw != raw
				if i, known := p.indexes[raw]; known && diverged {
					next = i
				}
			}

			offset += len(t.raw)
			if !yield(t) {
				return
			}
		}
	}
}

// lookahead covers the bytes after a token that can decide where it ends, such as "</noframes>" after raw text.
const lookahead = 16

// continues reports whether rest starts with the i-th token, if it follows the token before.
func (p *tokenizedPage) continues(i int, before token, rest string) bool {
	if i >= len(p.tokens) {
		return false
	}

	own := p.page[p.offsets[i]:]
	n := len(p.tokens[i].raw) + lookahead
	if own[:min(n, len(own))] != rest[:min(n, len(rest))] {
		return false
	}

	// The same bytes are another token after a start tag such as <style>, so both pages must agree on that tag.
	if i == 0 || !p.tokens[i-1].isStartTag() {
		return !before.isStartTag()
	}
	return before.Type == p.tokens[i-1].Type && before.Data == p.tokens[i-1].Data
}

// tokenizerAfter returns a tokenizer for page[at:]. It reads a start tag again, because raw text follows some, such as <style>.
func tokenizerAfter(before token, page string, at int) *html.Tokenizer {
	if !before.isStartTag() {
		return html.NewTokenizer(strings.NewReader(page[at:]))
	}
	z := html.NewTokenizer(strings.NewReader(page[at-len(before.raw):]))
	z.Next()
	return z
}
