// Package optout creates and reads unsubscribe links.
//
// A pre-send check attaches the link. Its token is self-contained, so sending writes nothing, and the link outlives the
// job. Its key derives from the suppression list's secret, and not from ENCRYPTION_KEYS. Rotating those would change the
// request of a retry, and break links that were already sent.
package optout

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Token holds everything that an opt-out needs, so that it works after its job is deleted. Links stay in mailboxes for
// years, so every release must read this format.
type Token struct {
	JobID       uuid.UUID
	AddressHash int64
	Channel     string
	Category    string
	Tenant      string
}

const (
	tagBytes   = aes.BlockSize
	idBytes    = 16
	fixedBytes = idBytes + 8 // JobID and AddressHash
	maxEncoded = 400
)

// Key encrypts tokens in SIV mode: the HMAC of the plaintext is the IV for AES-CTR. Unlike a random nonce, this gives every
// attempt the same link, which vendors require of requests with one idempotency key.
type Key struct {
	mac   []byte
	block cipher.Block
}

// NewKey derives the key from a schema's secret.
func NewKey(secret store.Secret) Key {
	block, _ := aes.NewCipher(hmacSum(secret[:], []byte("unsubscribe encryption"))) // the key length is valid
	return Key{mac: hmacSum(secret[:], []byte("unsubscribe authentication")), block: block}
}

func hmacSum(key, text []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(text)
	return mac.Sum(nil)
}

// Seal returns t as a URL path segment.
func (k Key) Seal(t Token) string {
	text := binary.BigEndian.AppendUint64(t.JobID[:], uint64(t.AddressHash))
	text = append(text, t.Channel+" "+t.Category+" "+t.Tenant...)

	// Pad the text so that its base64 form ends in a letter. Mail clients leave a final - or _ out of a link.
	for (tagBytes+len(text))%3 != 1 {
		text = append(text, 0)
	}

	tag := hmacSum(k.mac, text)[:tagBytes]
	cipher.NewCTR(k.block, tag).XORKeyStream(text, text)
	return base64.RawURLEncoding.EncodeToString(append(tag, text...))
}

// Open reverses Seal. It returns false for any text that k did not produce.
func (k Key) Open(encoded string) (Token, bool) {
	if len(encoded) > maxEncoded {
		return Token{}, false
	}

	sealed, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	if err != nil {
		return Token{}, false
	}
	if len(sealed) < tagBytes+fixedBytes {
		return Token{}, false
	}

	tag := sealed[:tagBytes]
	text := sealed[tagBytes:]
	cipher.NewCTR(k.block, tag).XORKeyStream(text, text)
	if !hmac.Equal(tag, hmacSum(k.mac, text)[:tagBytes]) {
		return Token{}, false
	}

	names := bytes.TrimRight(text[fixedBytes:], "\x00") // without the padding
	channel, rest, _ := strings.Cut(string(names), " ")
	category, tenant, _ := strings.Cut(rest, " ")

	return Token{
		JobID:       uuid.UUID(text[:idBytes]),
		AddressHash: int64(binary.BigEndian.Uint64(text[idBytes:])),
		Channel:     channel,
		Category:    category,
		Tenant:      tenant,
	}, true
}
