package dsn

import (
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// foreign maps other drivers' URL parameters to suggested replacements.
var foreign = map[string]string{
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

// judge rejects parameters that no server supports. It never echoes a malformed name, which could be part of a password
// that contains an unescaped question mark.
func judge(given string) error {
	name := strings.ToLower(given) // as the server does
	if strings.Contains(name, ".") || slices.Contains(serverSettings, name) || given == "options" || name == "client_encoding" {
		return nil
	}

	if rule := foreign[name]; rule != "" {
		return broken(given, rule)
	}
	if meant := nearest(name); meant != "" {
		return broken(given, "is unknown; did you mean "+meant+"?")
	}
	return nil
}

// nearest returns a known name within two edits, or one edit for very short names.
func nearest(name string) (found string) {
	const most = 2
	least := min(most, len(name)/2) + 1
	consider := func(known string) {
		if d := suggest.Distance(name, known); d < least {
			least = d
			found = known
		}
	}

	for _, p := range clientParameters {
		consider(p.name)
	}

	for _, p := range pgxParameters {
		consider(p.name)
	}

	for _, known := range [...]string{
		"host", "dbname", "user", "password", "passfile", "options", "sslkey", "sslsni", "sslpassword", "sslnegotiation", "krbsrvname",
	} {
		consider(known)
	}

	for _, known := range serverSettings {
		consider(known)
	}
	return found
}
