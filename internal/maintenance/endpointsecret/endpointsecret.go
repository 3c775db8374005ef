// Package endpointsecret encrypts the signing secrets and headers of tenants' webhook endpoints, and re-encrypts them after a key
// rotation.
//
// Each value is encrypted for a context, and decrypts only with the same one:
//
//	a secret           the endpoint's ID, so that it cannot be copied to another row
//	a custom secret    the ID, in a context of its own
//	headers            the ID and the URL, so that they never go to another URL
//
// A custom endpoint has an imported secret, headers or only the data as its body. An endpoint stays custom.
package endpointsecret

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func secretContext(e *store.TenantEndpoint) string  { return "webhook endpoint " + e.ID }
func customContext(e *store.TenantEndpoint) string  { return "custom webhook endpoint " + e.ID }
func headersContext(e *store.TenantEndpoint) string { return "webhook headers " + e.ID + " " + e.URL }

// ErrHeaders means that an endpoint's secret is readable, but its headers are not. Rotating the secret does not help.
var ErrHeaders = errors.New("the headers cannot be decrypted")

// Credentials are what a request to an endpoint needs.
type Credentials struct {
	Secrets []string          // those in use, newest first
	Headers map[string]string // nil if the endpoint has none
}

// Open decrypts an endpoint's credentials. It ignores an unreadable previous secret, so that rotation repairs an endpoint whose
// encryption key was lost. Unreadable headers are [ErrHeaders], because the receiver would refuse a request without them.
func Open(keys *keyring.Ring, e *store.TenantEndpoint) (Credentials, error) {
	current, err := openSecret(keys, e, e.Secret)
	if err != nil {
		return Credentials{}, err
	}

	headers, err := OpenHeaders(keys, e)
	if err != nil {
		return Credentials{}, ErrHeaders
	}

	opened := Credentials{Secrets: []string{current}, Headers: headers}
	if e.PreviousUntil.After(e.ReadAt) {
		if previous, err := openSecret(keys, e, e.PreviousSecret); err == nil {
			opened.Secrets = append(opened.Secrets, previous)
		}
	}
	return opened, nil
}

func openSecret(keys *keyring.Ring, e *store.TenantEndpoint, sealed []byte) (string, error) {
	secret, _, err := keys.Open(sealed, secretContext(e))
	if err != nil {
		secret, _, err = keys.Open(sealed, customContext(e))
	}
	return string(secret), err
}

// OpenHeaders decrypts an endpoint's headers. It fails if they were set for another URL.
func OpenHeaders(keys *keyring.Ring, e *store.TenantEndpoint) (map[string]string, error) {
	if e.Headers == nil {
		return nil, nil
	}

	encoded, _, err := keys.Open(e.Headers, headersContext(e))
	if err != nil {
		return nil, err
	}

	var headers map[string]string
	if err := json.Unmarshal(encoded, &headers); err != nil {
		return nil, err
	}
	return headers, nil
}

// SetSecret replaces the secret of e with a generated one.
func SetSecret(keys *keyring.Ring, e *store.TenantEndpoint, secret string) {
	boundTo := secretContext(e)
	if e.Body == notifyqtype.WebhookBodyData || e.Headers != nil || hasCustomSecret(keys, e) {
		boundTo = customContext(e)
	}
	e.Secret = keys.Seal([]byte(secret), boundTo)
}

// ImportSecret replaces the secret of e, and makes e a custom endpoint.
func ImportSecret(keys *keyring.Ring, e *store.TenantEndpoint, secret string) {
	e.Secret = keys.Seal([]byte(secret), customContext(e))
}

func hasCustomSecret(keys *keyring.Ring, e *store.TenantEndpoint) bool {
	_, _, err := keys.Open(e.Secret, customContext(e))
	return err == nil
}

// SetHeaders replaces the headers of e, which must already have its URL and secret. Unless headers is empty, it returns
// keyring.ErrNoKey if the secret is unreadable.
func SetHeaders(keys *keyring.Ring, e *store.TenantEndpoint, headers map[string]string) error {
	if len(headers) == 0 {
		e.Headers = nil
		e.HeaderNames = nil
		return nil
	}

	secret, err := openSecret(keys, e, e.Secret)
	if err != nil {
		return err
	}

	encoded, err := json.Marshal(headers)
	if err != nil {
		return err
	}

	if !hasCustomSecret(keys, e) {
		ImportSecret(keys, e, secret)
	}
	e.Headers = keys.Seal(encoded, headersContext(e))
	e.HeaderNames = slices.Sorted(maps.Keys(headers))
	return nil
}

// reencrypt encrypts the values in e with the newest key, and reports whether any of them changed.
func reencrypt(keys *keyring.Ring, e *store.TenantEndpoint) bool {
	currentChanged := reseal(keys, &e.Secret, secretContext(e), customContext(e))
	previousChanged := reseal(keys, &e.PreviousSecret, secretContext(e), customContext(e))
	headersChanged := reseal(keys, &e.Headers, headersContext(e))
	return currentChanged || previousChanged || headersChanged
}

// reseal replaces a value that an older key has encrypted for one of the contexts, and reports whether it did. It leaves an
// unreadable one alone.
func reseal(keys *keyring.Ring, sealed *[]byte, contexts ...string) bool {
	for _, boundTo := range contexts {
		value, stale, err := keys.Open(*sealed, boundTo)
		if err == nil && stale {
			*sealed = keys.Seal(value, boundTo)
			return true
		}
	}
	return false
}
