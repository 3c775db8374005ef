package email

import (
	"net/url"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/message"
)

// lacksImage reports whether an attribute or a CSS url() in the HTML has a cid: URL that matches no attachment.
func lacksImage(e message.Email) bool {
	html := e.HTML
	for {
		before, rest, found := strings.Cut(html, "cid:")
		if !found {
			return false
		}
		html = rest

		startsURL := before != "" && strings.Contains(`"'=(`, before[len(before)-1:])
		if !startsURL {
			continue
		}

		end := strings.IndexAny(rest, "\"')> \t\r\n")
		if end < 0 {
			return false
		}

		id, _ := url.PathUnescape(rest[:end])
		if !slices.ContainsFunc(e.Attachments, func(a message.Attachment) bool { return a.ContentID == id }) {
			return true
		}
	}
}
