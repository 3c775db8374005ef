package signature

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// SecretPrefix is the optional prefix of a secret's text form.
const SecretPrefix = "whsec_"

// Sizes of a secret, in bytes.
const (
	MinSecretBytes = 24
	MaxSecretBytes = 64
)

// maxSecrets limits the secrets in use during a rotation. Each adds a signature to send and for receivers to verify.
const maxSecrets = 10

var errNotBase64 = errors.New("must be " + SecretPrefix + " followed by standard base64")

// Key is a decoded secret. It is redacted when formatted.
type Key struct{ raw []byte }

// Format redacts the key for every verb.
func (k Key) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte("[key]")) }

// ParseSecrets decodes secrets, keeping their order. Its errors state the violated rule and never contain the value.
func ParseSecrets(secrets []string) ([]Key, error) {
	if len(secrets) == 0 {
		return nil, errors.New("must contain at least one secret")
	}
	if len(secrets) > maxSecrets {
		return nil, fmt.Errorf("must contain at most %d secrets", maxSecrets)
	}

	keys := make([]Key, len(secrets))
	for i, secret := range secrets {
		key, err := parseSecret(secret)
		if err != nil {
			return nil, err
		}
		keys[i] = key
	}
	return keys, nil
}

// EndpointKeys returns the keys for the secrets of a tenant's endpoint, which may have been imported from another system. A secret
// that is SecretPrefix and base64 is decoded, and any other text is the key itself.
//
// Base64 without the prefix gives both keys. The standard's libraries decode it too, but it may also be a password.
func EndpointKeys(secrets []string) []Key {
	keys := make([]Key, 0, len(secrets))
	for _, secret := range secrets {
		keys = append(keys, readingsOf(secret)...)
	}
	return keys
}

func readingsOf(secret string) []Key {
	text := Key{raw: []byte(secret)}
	encoded, hasPrefix := strings.CutPrefix(secret, SecretPrefix)
	raw, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "=")) // some libraries need no padding
	if err != nil {
		return []Key{text}
	}

	switch {
	case len(raw) == 0:
		return []Key{text}
	case hasPrefix:
		return []Key{{raw: raw}}
	default:
		return []Key{text, {raw: raw}}
	}
}

func parseSecret(secret string) (Key, error) {
	// A secret read from a file ends in a newline.
	encoded := strings.TrimPrefix(strings.TrimSpace(secret), SecretPrefix)
	if encoded == "" {
		return Key{}, errors.New("must not contain an empty secret")
	}

	// The decoder skips line breaks, which would silently join two secrets.
	if strings.ContainsAny(encoded, "\r\n") {
		return Key{}, errNotBase64
	}

	raw, err := base64.StdEncoding.Strict().DecodeString(encoded)
	if err != nil {
		return Key{}, errNotBase64
	}
	if len(raw) < MinSecretBytes || len(raw) > MaxSecretBytes {
		return Key{}, fmt.Errorf("must contain base64-encoded secrets of %d to %d bytes", MinSecretBytes, MaxSecretBytes)
	}
	return Key{raw: raw}, nil
}
