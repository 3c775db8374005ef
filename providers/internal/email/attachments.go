package email

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/providers/internal/payload"
)

// Attachment is a file that goes out with a message.
type Attachment struct {
	Name    string
	Type    string // such as application/pdf
	Content []byte
	// ContentID makes it part of the HTML, which shows it by <img src="cid:…">. Empty for a file.
	ContentID string
}

const (
	maxAttachments  = 20
	maxNameBytes    = 200 // fits a header's line when it is encoded
	defaultFileType = "application/octet-stream"
)

var (
	fileType  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]{0,126}/[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]{0,126}$`)
	contentID = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,99}$`)
)

// looksAttached distinguishes email attachments from another channel's field of the same name.
func looksAttached(raw json.RawMessage) bool {
	var files []struct{ Content *string }
	return json.Unmarshal(raw, &files) == nil &&
		slices.ContainsFunc(files, func(file struct{ Content *string }) bool { return file.Content != nil })
}

func parseAttachments(raw json.RawMessage) ([]Attachment, error) {
	var all []json.RawMessage
	if json.Unmarshal(raw, &all) != nil || len(all) > maxAttachments {
		return nil, payload.Invalid("attachments", "must be an array of at most 20 JSON objects")
	}
	files := make([]Attachment, len(all))
	for i, one := range all {
		var err error
		if files[i], err = parseAttachment(fmt.Sprintf("attachments[%d]", i), one); err != nil {
			return nil, err
		}
	}
	return files, nil
}

func parseAttachment(field string, raw json.RawMessage) (Attachment, error) {
	a := Attachment{Type: defaultFileType}
	var content string
	members := map[string]*string{"name": &a.Name, "type": &a.Type, "content": &content, "contentId": &a.ContentID}
	err := payload.EachMember(raw, func(name string, value json.RawMessage) error {
		into := members[name]
		switch {
		case into == nil:
			return payload.Invalid(field, "must contain only name, type, content and contentId")
		case json.Unmarshal(value, into) != nil:
			return payload.Invalid(field+"."+name, "must be a string")
		}
		return nil
	})
	if errors.Is(err, payload.ErrForm) {
		return a, payload.Invalid(field, "must be a JSON object")
	}
	if err != nil {
		return a, err
	}
	switch {
	case a.Name == "" || len(a.Name) > maxNameBytes || !IsHeaderSafe(a.Name) || strings.ContainsAny(a.Name, `"/:<>?\|`):
		return a, payload.Invalid(field+".name", `must be 1 to 200 bytes, without control characters or any of "/:<>?\|`)
	case !fileType.MatchString(a.Type):
		return a, payload.Invalid(field+".type", "must be a media type, such as application/pdf")
	case strings.HasPrefix(strings.ToLower(a.Type), "multipart/"): // base64 hides its parts
		return a, payload.Invalid(field+".type", "must not be multipart")
	case a.ContentID != "" && !contentID.MatchString(a.ContentID):
		return a, payload.Invalid(field+".contentId", "must be 1 to 100 letters, digits, '.', '_', '@' and '-'")
	}
	a.Content, err = base64.StdEncoding.Strict().DecodeString(content)
	if err != nil || content == "" || strings.ContainsAny(content, "\r\n") {
		return a, payload.Invalid(field+".content", "must be base64, with padding and without line breaks")
	}
	return a, nil
}
