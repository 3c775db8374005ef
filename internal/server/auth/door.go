package auth

import (
	"context"
	"errors"
)

// Door looks up API keys in both the settings and the database.
type Door struct {
	// Keys are the keys from the settings.
	Keys []Key

	// Stored holds the keys from the database. It may be nil.
	Stored *Ring

	// Keyless admits callers without a key, until a key exists.
	Keyless bool
}

// Find returns the presented key or an error from Ring.Find. It returns ErrNoKeys only if no key is required.
func (d *Door) Find(ctx context.Context, presented string) (Key, error) {
	return d.FindHash(ctx, HashOf(presented))
}

// FindHash is like Find, for a key that was presented earlier.
func (d *Door) FindHash(ctx context.Context, presented Hash) (Key, error) {
	key, known := findHash(d.Keys, presented)
	if known {
		return key, nil
	}

	keyRequired := len(d.Keys) > 0 || !d.Keyless
	if keyRequired && presented.isEmpty() {
		return Key{}, ErrUnknownKey
	}

	key, err := d.Stored.findHash(ctx, presented)
	if keyRequired && errors.Is(err, ErrNoKeys) {
		return Key{}, ErrUnknownKey
	}
	return key, err
}
