package email

import (
	"bytes"
	"cmp"
	"fmt"
	"mime"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/message"
)

const (
	unknownType  = "application/octet-stream"
	calendarType = "text/calendar"
)

// typeByExtension replaces mime.TypeByExtension, whose result depends on the host. Every worker must build the same
// request for one idempotency key.
var typeByExtension = map[string]string{
	".avif": "image/avif",
	".bmp":  "image/bmp",
	".gif":  "image/gif",
	".heic": "image/heic",
	".jpeg": "image/jpeg",
	".jpg":  "image/jpeg",
	".png":  "image/png",
	".svg":  "image/svg+xml",
	".tif":  "image/tiff",
	".tiff": "image/tiff",
	".webp": "image/webp",

	".csv":  "text/csv",
	".htm":  "text/html",
	".html": "text/html",
	".ics":  calendarType,
	".md":   "text/markdown",
	".txt":  "text/plain",
	".vcf":  "text/vcard",

	".mov": "video/quicktime",
	".mp3": "audio/mpeg",
	".mp4": "video/mp4",
	".wav": "audio/wav",

	".epub":   "application/epub+zip",
	".gz":     "application/gzip",
	".json":   "application/json",
	".pdf":    "application/pdf",
	".pkpass": "application/vnd.apple.pkpass",
	".rtf":    "application/rtf",
	".xml":    "application/xml",
	".zip":    "application/zip",

	".doc":  "application/msword",
	".ppt":  "application/vnd.ms-powerpoint",
	".xls":  "application/vnd.ms-excel",
	".docx": "application/vnd.openxmlformats-officedocument.wordprocessingml.document",
	".pptx": "application/vnd.openxmlformats-officedocument.presentationml.presentation",
	".xlsx": "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
	".odp":  "application/vnd.oasis.opendocument.presentation",
	".ods":  "application/vnd.oasis.opendocument.spreadsheet",
	".odt":  "application/vnd.oasis.opendocument.text",
}

// calendarHeadBytes is how far into a calendar its method is searched for.
const calendarHeadBytes = 4096

var calendarMethod = regexp.MustCompile(`(?mi)^METHOD:([A-Z-]{1,32})\r?$`)

// mediaType returns the type with which a is sent.
func mediaType(attachment message.Attachment, legacy bool) string {
	if legacy {
		return cmp.Or(attachment.Type, unknownType)
	}

	full := cmp.Or(attachment.Type, typeOfName(attachment.Name), unknownType)
	base, params, _ := mime.ParseMediaType(full)
	if !strings.HasPrefix(base, "text/") {
		return full
	}

	// Mail clients recognize an invitation only if its type repeats the calendar's method (RFC 6047, section 2.4).
	if base == calendarType && params["method"] == "" {
		head := attachment.Content[:min(len(attachment.Content), calendarHeadBytes)]
		if method := calendarMethod.FindSubmatch(head); method != nil {
			params["method"] = string(method[1])
			full = mime.FormatMediaType(base, params)
		}
	}

	// Text without a charset is read as ASCII (RFC 2046, section 4.1.2), or in the reader's local encoding.
	if params["charset"] == "" && NeedsUTF8Charset(attachment.Content) {
		params["charset"] = "utf-8"
		full = mime.FormatMediaType(base, params)
	}
	return full
}

func typeOfName(name string) string { return typeByExtension[strings.ToLower(path.Ext(name))] }

// NeedsUTF8Charset reports whether content is UTF-8 text that is not ASCII. A NUL byte indicates UTF-16 or binary data.
func NeedsUTF8Charset(content []byte) bool {
	nonASCII := slices.ContainsFunc(content, func(c byte) bool { return c >= utf8.RuneSelf })
	return nonASCII && utf8.Valid(content) && bytes.IndexByte(content, 0) < 0
}

// MatchTypesToNames gives each attachment with a known file extension that extension's type. It warns if this replaces a
// specific type.
func (m *Message) MatchTypesToNames() {
	for i, a := range m.Attachments {
		base, params, _ := mime.ParseMediaType(a.Type)
		a.Type = typeOfName(a.Name)
		if m.Legacy || a.Type == "" || a.Type == base {
			continue
		}

		if charset := params["charset"]; charset != "" && strings.HasPrefix(a.Type, "text/") {
			a.Type = mime.FormatMediaType(a.Type, map[string]string{"charset": charset})
		}

		m.Attachments[i].Type = mediaType(a, false)
		if base != unknownType {
			m.Warn(fmt.Sprintf("attachments[%d].type was replaced with the type of the file extension", i))
		}
	}
}

// Invitation returns the first calendar that has a method, with a type that includes the charset.
func (m *Message) Invitation() (message.Attachment, bool) {
	for _, a := range m.Attachments {
		if base, params, _ := mime.ParseMediaType(a.Type); base == calendarType && params["method"] != "" {
			params["charset"] = cmp.Or(params["charset"], "UTF-8")
			a.Type = mime.FormatMediaType(base, params)
			return a, true
		}
	}
	return message.Attachment{}, false
}
