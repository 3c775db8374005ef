// Package apikey generates API keys and validates their names.
package apikey

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
)

// Anonymous is the caller's name on a server without keys.
const Anonymous = "anonymous"

// secretPrefix makes keys recognizable to people and secret scanners.
const secretPrefix = "notifyq_"

// NewSecret generates a key with 130 random bits.
func NewSecret() string { return secretPrefix + rand.Text() }

// Hash returns the stored form of a key. Keys are too random to brute-force, so a slow password hash would only delay
// each request.
func Hash(secret string) []byte {
	hash := sha256.Sum256([]byte(secret))
	return hash[:]
}

// maxNameBytes is how long a key's name may be.
const maxNameBytes = 64

// CheckName validates a key name. It must be safe to use unquoted in logs, tables and command lines, and must differ
// from Anonymous and from the names of API_KEYS entries, which contain a colon.
func CheckName(name string) error {
	switch {
	case name == "" || len(name) > maxNameBytes:
		return fmt.Errorf("must have 1 to %d characters", maxNameBytes)
	case strings.ContainsFunc(name, func(r rune) bool { return !lowerOrDigit(r) && !strings.ContainsRune("._-", r) }):
		return errors.New("must contain only lowercase letters, digits and ._-")
	case !lowerOrDigit(rune(name[0])):
		return errors.New("must begin with a letter or a digit")
	case name == Anonymous:
		return errors.New("must not be " + Anonymous + ", which is reserved for callers without a key")
	}

	return nil
}

func lowerOrDigit(r rune) bool { return (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9') }
