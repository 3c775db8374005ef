package message

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"mime"
	"regexp"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const (
	maxAttachments = 20
	// These lengths fit in a header line after encoding.
	maxFileNameBytes  = 200
	maxMediaTypeBytes = 255
)

// Attachment is a file, an inline image or a calendar invitation.
type Attachment struct {
	// Name is the file name: 1 to 200 bytes, without control characters. [ParseEmail] replaces each of "/:<>?\| with an
	// underscore, so the file is sent under a name that the reader can save.
	Name string `json:"name"`

	// Type is a media type with optional parameters, such as "text/csv; charset=utf-8". For an invitation, use
	// "text/calendar; method=REQUEST". If Type is empty, [ComposeEmail] derives it from the file extension.
	Type string `json:"type,omitempty"`

	// Content must not be empty.
	Content []byte `json:"content"`

	// ContentID makes the file an inline image. With "logo", the HTML refers to it as <img src="cid:logo">.
	ContentID string `json:"contentId,omitempty"`
}

var (
	mediaTypeForm = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]{0,126}/[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]{0,126}$`)
	contentIDForm = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,99}$`)
	dataURLPrefix = regexp.MustCompile(`^data:[^,]*;base64,`)
)

// attachmentMembers maps each accepted member, including the spellings of common mail libraries, to its standard name.
var attachmentMembers = map[string]string{
	"name":               "name",
	"filename":           "name",
	"fileName":           "name",
	"type":               "type",
	"contentType":        "type",
	"content_type":       "type",
	"contentId":          "contentId",
	"content_id":         "contentId",
	"cid":                "contentId",
	"disposition":        "disposition",
	"contentDisposition": "disposition",
	"content":            "content",
	"encoding":           "encoding",
}

func parseAttachments(array []byte) ([]Attachment, error) {
	const rule = "must be an array of at most 20 JSON objects"
	if array[0] != '[' {
		return nil, invalid("attachments", rule)
	}

	var files []Attachment
	for i, object := range strictjson.Elements(array) {
		if i == maxAttachments {
			return nil, invalid("attachments", rule)
		}
		if isChatAttachment(object) {
			continue
		}

		a, err := parseAttachment(fmt.Sprintf("attachments[%d]", i), object)
		if err != nil {
			return nil, err
		}

		files = append(files, a)
	}

	return files, nil
}

// isChatAttachment reports whether object is a Slack attachment, which formats a chat message and is not a file.
func isChatAttachment(object []byte) bool {
	var chat bool
	for name := range strictjson.Members(object) {
		switch name {
		case "blocks", "color", "fallback", "fields", "pretext", "text":
			chat = true
		case "data", "path", "url":
			return false
		}

		if attachmentMembers[name] != "" {
			return false
		}
	}

	return chat
}

func parseAttachment(field string, object []byte) (Attachment, error) {
	if object[0] != '{' {
		return Attachment{}, invalid(field, "must be a JSON object")
	}

	texts, content, err := readAttachmentMembers(field, object)
	if err != nil {
		return Attachment{}, err
	}

	attachment := Attachment{
		Name:      portableName(textrule.OneLine(texts["name"])),
		ContentID: strings.TrimPrefix(strings.Trim(texts["contentId"], "<>"), "cid:"),
	}

	disposition := "attachment"
	if attachment.ContentID != "" {
		disposition = "inline"
	}

	switch {
	case !isFileName(attachment.Name):
		return Attachment{}, invalid(field+".name", "must be 1 to 200 bytes, without control characters")
	case texts["contentId"] != "" && !contentIDForm.MatchString(attachment.ContentID):
		return Attachment{}, invalid(field+".contentId", "must be 1 to 100 letters, digits, '.', '_', '@' and '-'")
	case texts["encoding"] != "" && !strings.EqualFold(texts["encoding"], "base64"):
		return Attachment{}, invalid(field+".encoding", "must be base64")
	case texts["disposition"] != "" && !strings.EqualFold(texts["disposition"], disposition):
		return Attachment{}, invalid(field+".disposition", "must be inline with a contentId, and attachment without one")
	}

	attachment.Type, err = parseMediaType(field+".type", texts["type"])
	if err != nil {
		return Attachment{}, err
	}

	attachment.Content, err = parseContent(field+".content", content)
	if err != nil {
		return Attachment{}, err
	}

	return attachment, nil
}

// readAttachmentMembers returns an attachment's strings by their standard names, and its content as JSON.
func readAttachmentMembers(field string, object []byte) (texts map[string]string, content []byte, err error) {
	texts = map[string]string{}
	err = eachMember(field, object, func(name string, value []byte) (err error) {
		standard := attachmentMembers[name]
		switch {
		case standard == "":
			return invalid(field, "must contain only name, type, content and contentId")
		case standard == "content":
			content = value
			return nil
		case texts[standard] != "":
			return invalid(field+"."+standard, "must not be set together with an alias")
		}

		texts[standard], err = parseString(field+"."+name, value)
		return err
	})
	return texts, content, err
}

func isFileName(name string) bool {
	if name == "" || len(name) > maxFileNameBytes {
		return false
	}
	return mailaddr.IsHeaderSafe(name)
}

// portableName replaces the characters that form a path, that Windows forbids, or that end a quoted string in a header.
func portableName(name string) string {
	renamed := []byte(name)
	for i, c := range renamed {
		if strings.IndexByte(`"/:<>?\|`, c) >= 0 {
			renamed[i] = '_'
		}
	}
	return string(renamed)
}

// parseMediaType returns s in a form that is safe in a header.
func parseMediaType(field, s string) (string, error) {
	if s == "" {
		return "", nil
	}
	if len(s) > maxMediaTypeBytes {
		return "", invalid(field, "must be at most 255 bytes")
	}

	const rule = "must be a media type, such as application/pdf"
	base, params, err := mime.ParseMediaType(s)
	if err != nil {
		return "", invalid(field, rule)
	}

	switch {
	case !mediaTypeForm.MatchString(base) || !mailaddr.IsHeaderSafe(s):
		return "", invalid(field, rule)
	case strings.HasPrefix(base, "multipart/"): // base64 would hide its parts
		return "", invalid(field, "must not be multipart")
	// A type without parameters stays as it was written.
	case mediaTypeForm.MatchString(s):
		return s, nil
	}

	delete(params, "name") // providers add the attachment's name
	s = mime.FormatMediaType(base, params)
	if s == "" || len(s) > maxMediaTypeBytes {
		return "", invalid(field, "must have valid parameters and be at most 255 bytes")
	}
	return s, nil
}

// parseContent decodes base64, a PostgreSQL bytea, an array of bytes, or the JSON of a Node.js Buffer.
func parseContent(field string, value []byte) ([]byte, error) {
	if value == nil {
		return nil, invalid(field, "is required")
	}

	var content []byte
	var ok bool
	switch value[0] {
	case '"':
		content, ok = decodeText(strictjson.Unquote(value))
	case '[':
		content, ok = decodeBytes(value)
	case '{':
		content, ok = decodeBuffer(value)
	}

	switch {
	case !ok:
		return nil, invalid(field, "must be base64")
	case len(content) == 0:
		return nil, invalid(field, "must not be empty")
	}
	return content, nil
}

// decodeText decodes base64, or the hexadecimal form in which PostgreSQL converts a bytea to JSON.
func decodeText(text []byte) ([]byte, bool) {
	if digits, ok := bytes.CutPrefix(text, []byte(`\x`)); ok {
		content, err := hex.AppendDecode(nil, digits)
		return content, err == nil
	}
	return decodeBase64(text)
}

// decodeBase64 accepts either alphabet. Padding, line breaks and a data URL prefix are optional.
func decodeBase64(text []byte) ([]byte, bool) {
	text = bytes.TrimRight(text, "\r\n")
	head := text[:min(len(text), maxMediaTypeBytes)]
	text = bytes.TrimPrefix(text, dataURLPrefix.Find(head))

	encoding := base64.StdEncoding
	if bytes.IndexByte(text, '-') >= 0 || bytes.IndexByte(text, '_') >= 0 {
		encoding = base64.URLEncoding
	}
	if !bytes.HasSuffix(text, []byte("=")) {
		encoding = encoding.WithPadding(base64.NoPadding)
	}

	content := make([]byte, encoding.DecodedLen(len(text)))
	n, err := encoding.Strict().Decode(content, text)
	if err != nil {
		return nil, false
	}
	return content[:n], true
}

func decodeBytes(array []byte) ([]byte, bool) {
	content := make([]byte, 0, bytes.Count(array, []byte(","))+1)
	for _, number := range strictjson.Elements(array) {
		b, err := strconv.ParseUint(string(number), 10, 8)
		if err != nil {
			return nil, false
		}
		content = append(content, byte(b))
	}
	return content, true
}

func decodeBuffer(object []byte) (content []byte, ok bool) {
	for name, value := range strictjson.Members(object) {
		if name == "data" && value[0] == '[' {
			content, ok = decodeBytes(value)
		} else if name != "type" || string(value) != `"Buffer"` {
			return nil, false
		}
	}
	return content, ok
}
