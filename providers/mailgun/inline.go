package mailgun

import (
	"fmt"
	"html"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/mediatype"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/emailapi"
)

var (
	// cidURL matches a cid: URL at the start of an attribute, a srcset entry or a CSS url(). Its groups are the text before the
	// ID, and the ID. The semicolon ends an escaped quote.
	cidURL = lazyregexp.New(`(?i)(["'=(,;]\s*cid:)((?:[\w.@%+~$-]|&#0*64;|&#x0*40;|&commat;)+)`)

	plainExtension = lazyregexp.New(`^\.[a-z0-9]{1,8}$`)
)

// renameInlineFiles changes each content ID whose extension does not fit its file, also in the HTML. Mailgun uses one value as
// the Content-ID and the file name, and Gmail blocks a file named logo@shop.example.com as a program
// (https://github.com/anymail/django-anymail/issues/112). A second call changes nothing.
func renameInlineFiles(m *email.Message) {
	var original []message.Attachment
	for i, a := range m.Attachments {
		if idFitsType(a) {
			continue
		}

		if m.Template != nil { // its HTML is stored at Mailgun
			m.Warn(fmt.Sprintf("attachments[%d].contentId is the file's name at Mailgun, so mail servers may block it: "+
				"end it with the file's extension, also in the template", i))
			continue
		}

		if original == nil {
			original = slices.Clone(m.Attachments)
		}
		m.Attachments[i].ContentID = unusedName(a, m.Attachments)
	}

	if original != nil {
		m.HTML = replaceReferences(m.HTML, original, m.Attachments)
	}
}

// idFitsType reports whether a content ID can serve as the file's name. One without an extension can.
func idFitsType(a message.Attachment) bool {
	given := path.Ext(a.ContentID)
	if given == "" {
		return true
	}

	wanted := extensionOf(a)
	if givenType := mediatype.ByName(given); givenType != "" {
		return wanted == "" || givenType == mediatype.ByName(wanted)
	}
	return strings.EqualFold(given, wanted)
}

// extensionOf derives an extension from the file's type, or else from its name or its content. It returns "" if none has one.
func extensionOf(a message.Attachment) string {
	base, _, _ := mime.ParseMediaType(a.Type)
	if extension := mediatype.Extension(base); extension != "" {
		return extension
	}

	own := strings.ToLower(path.Ext(a.Name))
	if plainExtension.MatchString(own) && !slices.Contains(emailapi.Executables, own[1:]) {
		return own
	}

	return mediatype.Extension(http.DetectContentType(a.Content))
}

// unusedName returns a name for a that is no file's content ID, in any case.
func unusedName(a message.Attachment, files []message.Attachment) string {
	stem := strings.NewReplacer(".", "_", "@", "_").Replace(a.ContentID)
	extension := extensionOf(a)

	name := stem + extension
	taken := func(other message.Attachment) bool { return strings.EqualFold(other.ContentID, name) }
	for n := 2; slices.ContainsFunc(files, taken); n++ {
		name = fmt.Sprintf("%s-%d%s", stem, n, extension)
	}
	return name
}

// replaceReferences makes the cid: URLs of original[i] refer to renamed[i].
func replaceReferences(body string, original, renamed []message.Attachment) string {
	return cidURL().ReplaceAllStringFunc(body, func(reference string) string {
		groups := cidURL().FindStringSubmatch(reference)
		id, err := url.PathUnescape(html.UnescapeString(groups[2]))
		if err != nil {
			return reference
		}

		// Some mail clients ignore case, but an exact match wins.
		i := slices.IndexFunc(original, func(a message.Attachment) bool { return a.ContentID == id })
		if i < 0 {
			i = slices.IndexFunc(original, func(a message.Attachment) bool { return strings.EqualFold(a.ContentID, id) })
		}
		if i < 0 || original[i].ContentID == renamed[i].ContentID {
			return reference
		}

		return groups[1] + renamed[i].ContentID
	})
}
