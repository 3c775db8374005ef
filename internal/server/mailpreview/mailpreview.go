// Package mailpreview shows an email payload in a web page, for the console and the -dev preview.
//
// The HTML body is untrusted. It is filtered and then placed in a sandboxed frame whose content security policy blocks
// all network access, so viewing an email cannot run a script or trigger a tracking pixel.
package mailpreview

import (
	"encoding/json"
	"html"
	"html/template"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/maillink"
	"github.com/notifyq/notifyq/message"
)

// Mail is an email payload prepared for display. Address lists are separated by commas.
type Mail struct {
	Subject     string
	From        string
	ReplyTo     string
	Cc          string
	Bcc         string
	Text        string
	HTML        string
	Template    string // the ID of a vendor-hosted template
	Attachments []message.Attachment
}

// Parse returns an error if payload is not a valid email.
func Parse(payload json.RawMessage) (Mail, error) {
	e, err := message.ParseEmail(payload)
	if err != nil {
		return Mail{}, err
	}

	m := Mail{
		Subject:     e.Subject,
		From:        e.From.String(),
		ReplyTo:     joinAddresses(e.ReplyTo),
		Cc:          joinAddresses(e.Cc),
		Bcc:         joinAddresses(e.Bcc),
		Text:        e.Text,
		HTML:        e.HTML,
		Attachments: e.Attachments,
	}

	if e.Template != nil {
		m.Template = e.Template.ID
	}
	return m, nil
}

// RelativeLinks returns the links and images that lead nowhere in a mail.
func (m Mail) RelativeLinks() []string { return maillink.Relative(m.HTML) }

func joinAddresses(addresses []message.Address) string {
	texts := make([]string, len(addresses))
	for i, a := range addresses {
		texts[i] = a.String()
	}
	return strings.Join(texts, ", ")
}

const prologue = `<!doctype html><meta http-equiv="Content-Security-Policy" ` +
	`content="default-src 'none'; style-src 'unsafe-inline'; img-src data:; form-action 'none'; base-uri 'none'">` +
	`<style>html{font-family:sans-serif}a{color:#0b57b8;text-decoration:underline}</style>`

// Frame returns an iframe that shows the HTML body, or "" if there is none. The response needs [AllowFrame].
//
// The page must give .mail-preview a white background. The document has none, so that the mail's own fills the whole frame.
func (m Mail) Frame() template.HTML {
	if m.HTML == "" {
		return ""
	}
	document := prologue + inlineImages(filterHTML(m.HTML), m.Attachments)
	return template.HTML(`<iframe class="mail-preview" sandbox title="Email body" srcdoc="` + html.EscapeString(document) + `"></iframe>`)
}

var allowInline = strings.NewReplacer("style-src ", "style-src 'unsafe-inline' ", "img-src ", "img-src data: ")

// AllowFrame adds inline styles and data: images to the style-src and img-src directives of a response, because the
// frame inherits the page's content security policy.
func AllowFrame(h http.Header) {
	h.Set("Content-Security-Policy", allowInline.Replace(h.Get("Content-Security-Policy")))
}
