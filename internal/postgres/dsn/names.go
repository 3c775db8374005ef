package dsn

import (
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// foreignParameters maps other drivers' URL parameters to suggested replacements.
var foreignParameters = map[string]string{
	"ssl":              "is not a PostgreSQL parameter: use sslmode",
	"sslaccept":        "is specific to Prisma: use sslmode",
	"schema":           "is specific to Prisma: remove it",
	"connection_limit": "is specific to Prisma: remove it",
	"pool_timeout":     "is specific to Prisma: remove it",
	"pgbouncer":        "is specific to Prisma: use default_query_exec_mode=cache_describe",
	"username":         "is unknown: use user",
	"hostname":         "is unknown: use host",
	"pass":             "is unknown: use password",
	"pwd":              "is unknown: use password",
	"db":               "is unknown: use dbname",
	"server":           "is specific to .NET: use host, and separate parameters with spaces instead of semicolons",
	"currentschema":    "is specific to JDBC: remove it",
	"preparethreshold": "is specific to JDBC: use default_query_exec_mode=cache_describe",
}

// checkName rejects parameters that no server supports. It never echoes a malformed name, which could be part of a password
// that contains an unescaped question mark.
func checkName(given string) error {
	name := strings.ToLower(given) // as the server does
	isCustom := strings.Contains(name, ".")
	isBuiltIn := slices.Contains(serverSettings, name) || name == "client_encoding"
	if isCustom || isBuiltIn || given == "options" {
		return nil
	}

	if rule := foreignParameters[name]; rule != "" {
		return parameterError(given, rule)
	}
	if meant := nearestName(name); meant != "" {
		return parameterError(given, "is unknown; did you mean "+meant+"?")
	}
	return nil
}

// nearestName returns a known name within two edits, or one edit for very short names.
func nearestName(name string) string {
	const maxEdits = 2

	var best string
	bestDistance := min(maxEdits, len(name)/2) + 1
	for _, known := range knownNames() {
		if distance := suggest.Distance(name, known); distance < bestDistance {
			best = known
			bestDistance = distance
		}
	}
	return best
}

// knownNames returns the parameters to suggest, in order of preference.
func knownNames() []string {
	var names []string
	for _, p := range clientParameters {
		names = append(names, p.name)
	}
	for _, p := range pgxParameters {
		names = append(names, p.name)
	}

	names = append(names, "host", "dbname", "user", "password", "passfile", "options")
	names = append(names, "sslkey", "sslsni", "sslpassword", "sslnegotiation", "krbsrvname")
	return append(names, serverSettings...)
}
