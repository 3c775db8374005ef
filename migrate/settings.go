package migrate

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// overrides returns the settings that replace role and database defaults that could break a migration.
func overrides(opts runOptions) map[string]string {
	return map[string]string{
		"search_path":                         "pg_catalog",
		"statement_timeout":                   "0",
		"lock_timeout":                        strconv.FormatInt(opts.LockTimeout.Milliseconds(), 10),
		"transaction_timeout":                 "0",
		"idle_in_transaction_session_timeout": "0",
		"idle_session_timeout":                "0",
		"default_transaction_isolation":       "read committed",
		"client_encoding":                     "UTF8",
		"client_min_messages":                 "warning",
	}
}

// scope says how long a setting or a lock lasts.
type scope int

const (
	transactionScope scope = iota
	sessionScope
)

// overridesSQL applies the overrides. It skips those that the server lacks, such as transaction_timeout before PostgreSQL 17.
func overridesSQL(opts runOptions, within scope) string {
	const sql = `
		select pg_catalog.set_config(s.name, s.value, %t) from (values %s) s (name, value)
		 where pg_catalog.current_setting(s.name, true) is not null`

	settings := overrides(opts)
	var rows []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		rows = append(rows, fmt.Sprintf("('%s', '%s')", name, settings[name]))
	}

	return fmt.Sprintf(sql, within == transactionScope, strings.Join(rows, ", "))
}

// setRole applies the connection string's role. It must follow the overrides, because the name is in UTF-8.
func (s *session) setRole(ctx context.Context, within scope) error {
	if s.role == "" {
		return nil
	}

	const sql = "select pg_catalog.set_config('role', $1, $2)"
	if _, err := s.conn.Exec(ctx, sql, s.role, within == transactionScope); err != nil {
		return fmt.Errorf("set the role: %w", err)
	}
	return nil
}

var (
	// optionPattern matches a word of the options parameter. It captures the name and the value of "-c name=value" and
	// "--name=value". A backslash escapes the next character.
	optionPattern = regexp.MustCompile(`(?s)(?:-c\s*|--)([\w.-]+)=((?:\\.|\S)*)|(?:\\.|\S)+`)
	escapePattern = regexp.MustCompile(`(?s)\\(.)`)
)

// takeSettings removes the role and the overridden settings from the startup parameters, because a proxy may refuse them. It
// returns the role. As on the server, the role parameter takes precedence over a role in options.
func takeSettings(params map[string]string, opts runOptions) (role string) {
	overridden := overrides(opts)
	take := func(name, value string) bool {
		name = strings.ToLower(strings.ReplaceAll(name, "-", "_"))
		if name == "role" {
			role = value
			return true
		}

		_, found := overridden[name]
		return found
	}

	var kept []string
	for _, option := range optionPattern.FindAllStringSubmatch(params["options"], -1) {
		if !take(option[1], escapePattern.ReplaceAllString(option[2], "$1")) {
			kept = append(kept, option[0])
		}
	}

	delete(params, "options")
	maps.DeleteFunc(params, take)
	if len(kept) > 0 {
		params["options"] = strings.Join(kept, " ")
	}
	return role
}
