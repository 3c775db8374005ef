package dsn

import (
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// foreign are parameters of other programs' URLs, with what to write here.
var foreign = map[string]string{
	"ssl":              "is not PostgreSQL's: write sslmode",
	"sslaccept":        "is Prisma's: write sslmode",
	"schema":           "is Prisma's: leave it out",
	"connection_limit": "is Prisma's: leave it out",
	"pool_timeout":     "is Prisma's: leave it out",
	"pgbouncer":        "is Prisma's: write default_query_exec_mode=cache_describe",
	"username":         "is unknown: write user",
	"hostname":         "is unknown: write host",
	"pass":             "is unknown: write password",
	"pwd":              "is unknown: write password",
	"db":               "is unknown: write dbname",
	"server":           "is .NET's: write host, and blanks in place of semicolons",
	"currentschema":    "is JDBC's: leave it out",
	"preparethreshold": "is JDBC's: write default_query_exec_mode=cache_describe",
}

// judge refuses what no server knows. A name that looks like none is not repeated anywhere: after a question mark in a password
// that is not encoded, it is a part of the password.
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

// nearest is a known name with at most two letters wrong, or one in a very short one.
func nearest(name string) (found string) {
	const most = 2
	least := min(most, len(name)/2) + 1
	consider := func(known string) {
		if d := suggest.Distance(name, known); d < least {
			least, found = d, known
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
