// Package mediatype chooses the media types of email attachments.
package mediatype

import (
	"bytes"
	"cmp"
	"maps"
	"mime"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Types with special handling.
const (
	Unknown  = "application/octet-stream"
	Calendar = "text/calendar"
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
	".ics":  Calendar,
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

// Of returns the type with which a file is sent. given is the type in the payload, if any.
func Of(name, given string, content []byte) string {
	full := cmp.Or(given, ByName(name), Unknown)
	base, params, _ := mime.ParseMediaType(full)
	if !strings.HasPrefix(base, "text/") {
		return full
	}

	// Mail clients recognize an invitation only if its type repeats the calendar's method (RFC 6047, section 2.4).
	if base == Calendar && params["method"] == "" {
		head := content[:min(len(content), calendarHeadBytes)]
		if method := calendarMethod.FindSubmatch(head); method != nil {
			params["method"] = string(method[1])
			full = mime.FormatMediaType(base, params)
		}
	}

	// Text without a charset is read as ASCII (RFC 2046, section 4.1.2), or in the reader's local encoding.
	if params["charset"] == "" && NeedsUTF8Charset(content) {
		params["charset"] = "utf-8"
		full = mime.FormatMediaType(base, params)
	}
	return full
}

// ByName returns the type of a file name's extension, or "" if it is unknown.
func ByName(name string) string { return typeByExtension[strings.ToLower(path.Ext(name))] }

// Extension returns the shortest extension of a type without parameters, such as ".jpg", or "" if the type is unknown.
func Extension(base string) string {
	var shortest string
	for _, extension := range slices.Sorted(maps.Keys(typeByExtension)) {
		if typeByExtension[extension] == base && (shortest == "" || len(extension) < len(shortest)) {
			shortest = extension
		}
	}
	return shortest
}

// NeedsUTF8Charset reports whether content is UTF-8 text that is not ASCII. A NUL byte indicates UTF-16 or binary data.
func NeedsUTF8Charset(content []byte) bool {
	nonASCII := slices.ContainsFunc(content, func(c byte) bool { return c >= utf8.RuneSelf })
	return nonASCII && utf8.Valid(content) && bytes.IndexByte(content, 0) < 0
}
