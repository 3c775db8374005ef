package auth

import (
	"context"
	"errors"
)

// Door knows all keys that open a server, those of the settings and those of the database.
type Door struct {
	// Keys are those of the settings.
	Keys []Key
	// Stored are those of the database. Nil: there are none.
	Stored *Ring
	// Public says that others than the own machine reach the server: nobody gets in without a key, also while there is none.
	Public bool
}

// Find is the key that was presented, or one of the errors of Ring.Find. It returns ErrNoKeys only where none is needed.
func (d *Door) Find(ctx context.Context, presented string) (Key, error) {
	key, known := Find(d.Keys, presented)
	if known {
		return key, nil
	}
	needed := len(d.Keys) > 0 || d.Public
	if needed && presented == "" {
		return Key{}, ErrUnknownKey
	}
	key, err := d.Stored.Find(ctx, presented)
	if needed && errors.Is(err, ErrNoKeys) {
		err = ErrUnknownKey
	}
	return key, err
}
