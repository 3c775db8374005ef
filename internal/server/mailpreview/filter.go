package mailpreview

import (
	"encoding/base64"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/html"

	"github.com/notifyq/notifyq/message"
)

const (
	maxLinks = 100
	// maxImageBytes limits the total size of inlined images, because a body can refer to one image many times.
	maxImageBytes = 16 << 20
)

var (
	allowedElements = strings.Fields(`a abbr address article aside b bdi bdo big blockquote body br button caption center cite code col
		colgroup dd del details div dl dt em figcaption figure font footer h1 h2 h3 h4 h5 h6 header hr html i img ins kbd label li main
		mark nav ol p pre q s section small span strike strong style sub summary sup table tbody td tfoot th thead time tr tt u ul wbr`)
	allowedAttributes = strings.Fields(`align alt aria-hidden aria-label bgcolor border cellpadding cellspacing class color colspan dir face
		height hidden id lang nowrap role rowspan size span start style title valign width`)
	// invisibleElements contain text that mail clients do not display.
	invisibleElements = strings.Fields(`iframe noembed noframes noscript script title`)

	embeddedURL = regexp.MustCompile(`(?i)^\s*(?:cid:|data:image/)`)
	webURL      = regexp.MustCompile(`(?i)^https?://`)
	cidURL      = regexp.MustCompile(`(?i)\bcid:[\w.@%+$=~-]+`)
	imageType   = regexp.MustCompile(`(?i)^image/[\w.+-]+`)

	cssEscaper = strings.NewReplacer("<!--", "", "<", `\3c `)
)

// filterHTML keeps only presentational markup. The sandbox and the policy alone would still allow link navigation and
// connection hints such as <link rel=preconnect>.
func filterHTML(body string) string {
	var out strings.Builder
	var opened string // the element that the previous token opened

	tokenizer := html.NewTokenizer(strings.NewReader(body))
	for tokenizer.Next() != html.ErrorToken {
		token := tokenizer.Token()
		parent := opened
		opened = ""
		switch token.Type {
		case html.TextToken:
			if parent == "style" {
				out.WriteString(cssEscaper.Replace(token.Data))
			} else if !slices.Contains(invisibleElements, parent) {
				out.WriteString(token.String())
			}
		case html.StartTagToken, html.SelfClosingTagToken:
			opened = token.Data
			fallthrough
		case html.EndTagToken:
			if slices.Contains(allowedElements, token.Data) {
				token.Attr = slices.DeleteFunc(token.Attr, isForbiddenAttribute)
				out.WriteString(token.String())
			}
		default: // comments and doctypes
		}
	}

	return out.String()
}

func isForbiddenAttribute(a html.Attribute) bool {
	if a.Key == "src" || a.Key == "background" {
		return !embeddedURL.MatchString(a.Val)
	}
	return !slices.Contains(allowedAttributes, a.Key)
}

// inlineImages replaces cid: URLs with data: URLs.
func inlineImages(body string, files []message.Attachment) string {
	budget := maxImageBytes
	return cidURL.ReplaceAllStringFunc(body, func(ref string) string {
		id, err := url.PathUnescape(ref[len("cid:"):])
		if err != nil {
			return ref
		}

		i := slices.IndexFunc(files, func(a message.Attachment) bool { return a.ContentID == id })
		if i < 0 {
			return ref
		}

		prefix := "data:" + imageType.FindString(files[i].Type) + ";base64,"
		size := len(prefix) + base64.StdEncoding.EncodedLen(len(files[i].Content))
		if size > budget {
			return ref
		}

		budget -= size
		return prefix + base64.StdEncoding.EncodeToString(files[i].Content)
	})
}

// Links returns the first 100 distinct web links of the HTML body, which cannot be clicked in the frame.
func (m Mail) Links() []string {
	var links []string
	tokenizer := html.NewTokenizer(strings.NewReader(m.HTML))
	for len(links) < maxLinks && tokenizer.Next() != html.ErrorToken {
		token := tokenizer.Token()
		i := slices.IndexFunc(token.Attr, func(a html.Attribute) bool { return a.Key == "href" })
		if token.Data != "a" || i < 0 {
			continue
		}

		link := strings.TrimSpace(token.Attr[i].Val)
		if webURL.MatchString(link) && !slices.Contains(links, link) {
			links = append(links, link)
		}
	}

	return links
}
