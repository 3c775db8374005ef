package api

import (
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

var (
	// fieldPart matches a field's name or a map's key in a path such as Users[0].Addresses[EMAIL].
	fieldPart = lazyregexp.New(`\[[A-Za-z][^\]]*\]|\b[A-Z][A-Za-z]*`)
	jsonNames = map[string]string{
		"ID":            "id",
		"IDs":           "ids",
		"Key":           "idempotencyKey",
		"Search":        "query",
		"Lifetime":      "lifetimeSeconds",
		"Delay":         "delaySeconds",
		"Digest":        "digestSeconds",
		"FallbackAfter": "fallbackAfterSeconds",
	}
)

// UserMember returns the JSON member for a field that package users names in an error.
func UserMember(field string) string { return fieldPart().ReplaceAllStringFunc(field, jsonName) }

func jsonName(part string) string {
	switch {
	case part[0] == '[':
		return "." + strings.Trim(part, "[]")
	case jsonNames[part] != "":
		return jsonNames[part]
	}
	return strings.ToLower(part[:1]) + part[1:]
}
