// Package keyring encrypts small secrets with AES-256-GCM, and derives signing keys, under keys that can be rotated.
package keyring

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/secret"
)

const (
	keyBytes = 32
	maxKeys  = 16
)

// ErrNoKey means that a value was sealed under a key that is not in the ring, or for another context, or is corrupt.
var ErrNoKey = errors.New("none of the encryption keys can decrypt the value")

// Ring encrypts with its newest key and decrypts with any key. It is safe for concurrent use.
type Ring struct {
	keys    []cipher.AEAD
	raw     []string
	setting func() registration.Setting
}

var settingKey = registration.Key{
	Name:  "ENCRYPTION_KEYS",
	Field: "TenantWebhooks.EncryptionKeys",
	Rule:  registration.Keyring,
}

// Setting returns the fingerprints of the keys. A nil ring has none.
func (r *Ring) Setting() registration.Setting {
	if r == nil {
		return registration.Setting{Key: settingKey}
	}
	return r.setting()
}

// Parse reads keys in standard or URL-safe base64, newest first. It returns nil if there are no keys. Its errors state
// the rule and never contain a key.
func Parse(keys []string) (*Ring, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	if len(keys) > maxKeys {
		return nil, fmt.Errorf("must contain at most %d keys", maxKeys)
	}

	r := &Ring{keys: make([]cipher.AEAD, len(keys))}
	decoded := make([]string, len(keys))
	for i, text := range keys {
		key, ok := decodeKey(text)
		if !ok {
			return nil, fmt.Errorf("key %d must be %d bytes in base64; generate one with: openssl rand -base64 %[2]d", i+1, keyBytes)
		}

		decoded[i] = string(key)
		block, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}

		r.keys[i], err = cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, err
		}
	}

	r.raw = decoded
	r.setting = registration.Secret(settingKey, decoded...)
	return r, nil
}

func decodeKey(text string) ([]byte, bool) {
	text = strings.TrimRight(secret.Clean(text), "=")
	text = strings.NewReplacer("-", "+", "_", "/").Replace(text)

	key, err := base64.RawStdEncoding.DecodeString(text)
	if err != nil {
		return nil, false
	}
	return key, len(key) == keyBytes
}

// Seal encrypts plaintext. The context identifies the value's owner, so that the result cannot be copied to another row.
func (r *Ring) Seal(plaintext []byte, context string) []byte {
	return r.keys[0].Seal(nil, nil, plaintext, []byte(context))
}

// Open decrypts the result of Seal, or returns [ErrNoKey], as a nil ring always does. If stale is true, an older key was
// used, and the value must be sealed again before that key is removed.
func (r *Ring) Open(sealed []byte, context string) (plaintext []byte, stale bool, err error) {
	if r == nil {
		return nil, false, ErrNoKey
	}

	for i, key := range r.keys {
		if plaintext, err := key.Open(nil, nil, sealed, []byte(context)); err == nil {
			return plaintext, i > 0, nil
		}
	}
	return nil, false, ErrNoKey
}

// Derive combines a stored secret with each key, newest first.
func (r *Ring) Derive(stored []byte) [][]byte {
	var derived [][]byte
	for _, key := range r.raw {
		mac := hmac.New(sha256.New, []byte(key))
		mac.Write(stored)
		derived = append(derived, mac.Sum(nil))
	}
	return derived
}
