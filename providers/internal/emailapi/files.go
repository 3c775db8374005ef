package emailapi

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"net/http"

	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Files builds a JSON request with a single base64 copy of each file. encoding/json would make several and keep the
// largest buffer in its pool. The zero value is ready to use.
type Files struct {
	placeholder []byte // random, so that no payload can contain it
	contents    [][]byte

	// encoded[i] is the base64 of contents[i], or nil if the payload did not supply it.
	encoded [][]byte
}

// Add returns the placeholder to marshal instead of content. Files must be added in the order of the JSON.
func (f *Files) Add(content []byte) []byte { return f.add(content, nil) }

// Attach is like Add for one of m's attachments.
func (f *Files) Attach(m *email.Message, a message.Attachment) []byte {
	return f.add(a.Content, m.Encoded(a))
}

func (f *Files) add(content, encoded []byte) []byte {
	if f.placeholder == nil {
		f.placeholder = []byte(rand.Text())
	}
	f.contents = append(f.contents, content)
	f.encoded = append(f.encoded, encoded)
	return f.placeholder
}

// PostJSON is like vendorapi.PostJSON, and replaces the placeholders in value.
func (f *Files) PostJSON(ctx context.Context, url string, value any) (*http.Request, error) {
	if len(f.contents) == 0 {
		return vendorapi.PostJSON(ctx, url, value)
	}

	skeleton, err := vendorapi.JSON(value)
	if err != nil {
		return nil, errors.New("cannot build the request") // the encoder's error may quote the payload
	}

	parts := bytes.Split(skeleton, base64.StdEncoding.AppendEncode(nil, f.placeholder))
	if len(parts) != len(f.contents)+1 {
		return nil, errors.New("cannot build the request")
	}

	size := len(skeleton)
	for _, content := range f.contents {
		size += base64.StdEncoding.EncodedLen(len(content))
	}

	body := append(make([]byte, 0, size), parts[0]...)
	for i, content := range f.contents {
		if f.encoded[i] != nil {
			body = append(body, f.encoded[i]...)
		} else {
			body = base64.StdEncoding.AppendEncode(body, content)
		}
		body = append(body, parts[i+1]...)
	}

	return vendorapi.Post(ctx, url, "application/json", bytes.NewReader(body))
}
