// Package content packs a large payload into a small manifest and contents that jobs can share. A content is a part of
// the payload's JSON text, so unpacking restores the payload byte for byte. Migration 015 writes the same format in SQL.
package content

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
)

// MaxBytes is the size of the largest payload on any channel.
const MaxBytes = 40 << 20

// ErrMissing means that a payload cannot be restored from the stored manifest and contents.
var ErrMissing = errors.New("stored content is missing or damaged")

// Manifest describes a payload as Texts[0], Contents[0], Texts[1] and so on, ending with a text.
type Manifest struct {
	Bytes    int      `json:"bytes"`    // of the complete payload
	Contents []string `json:"contents"` // hashes
	Texts    []string `json:"texts"`
}

// Set maps hashes to contents.
type Set map[string][]byte

// Hash identifies a tenant's content. A tenant name cannot contain a newline.
func Hash(tenant string, data []byte) string {
	h := sha256.New()
	h.Write([]byte(tenant + "\n"))
	h.Write(data)
	return hex.EncodeToString(h.Sum(nil))
}

// Decode parses a stored manifest.
func Decode(stored []byte) (Manifest, error) {
	var m Manifest
	if err := json.Unmarshal(stored, &m); err != nil {
		return Manifest{}, ErrMissing
	}
	if m.Bytes < 1 || m.Bytes > MaxBytes || len(m.Texts) != len(m.Contents)+1 {
		return Manifest{}, ErrMissing
	}
	return m, nil
}

// Encode returns the stored form of m.
func (m *Manifest) Encode() []byte {
	var stored bytes.Buffer
	encoder := json.NewEncoder(&stored)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(m) // strings and integers cannot fail
	return stored.Bytes()
}

// Unpack returns the complete payload.
func (m *Manifest) Unpack(contents Set) ([]byte, error) {
	payload := append(make([]byte, 0, m.Bytes), m.Texts[0]...)
	for i, hash := range m.Contents {
		payload = append(payload, contents[hash]...)
		payload = append(payload, m.Texts[i+1]...)
	}

	if len(payload) != m.Bytes {
		return nil, ErrMissing
	}
	return payload, nil
}
