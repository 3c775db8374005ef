package migrate

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// settings maps the names of PostgreSQL's settings to their values.
type settings map[string]string

// overrides returns the settings that replace role and database defaults that could break a migration.
func overrides(opts runOptions) settings {
	return settings{
		"search_path":                         "pg_catalog",
		"statement_timeout":                   "0",
		"lock_timeout":                        strconv.FormatInt(opts.LockTimeout.Milliseconds(), 10),
		"transaction_timeout":                 "0",
		"idle_in_transaction_session_timeout": "0",
		"idle_session_timeout":                "0",
		"default_transaction_isolation":       "read committed",
		"client_encoding":                     "UTF8",
		"client_min_messages":                 "warning",
		"exit_on_error":                       "off",
	}
}

// queueOverrides applies the overrides and the role to the transaction. The role comes second, because its name is in UTF-8.
func (s *session) queueOverrides(b *pgx.Batch) []*pgx.QueuedQuery {
	queries := []*pgx.QueuedQuery{overrides(s.opts).queueSet(b, transactionScope)}
	if s.role != "" {
		queries = append(queries, settings{"role": s.role}.queueSet(b, transactionScope))
	}
	return queries
}

// sessionSettings returns the settings for a statement outside a transaction.
func (s *session) sessionSettings() settings {
	all := overrides(s.opts)
	if s.role != "" {
		all["role"] = s.role
	}

	// exit_on_error also applies to an error that an event trigger would catch. A direct connection does not need it. A pooler
	// never sends a backend's process ID in the handshake, because it must route cancel requests itself.
	if s.backend != s.conn.PgConn().PID() {
		all["exit_on_error"] = "on"
	}
	return all
}

// scope says how long a setting lasts.
type scope int

const (
	transactionScope scope = iota
	sessionScope
)

// queueSet applies the settings. The query returns their previous values, for scan. It skips the settings that the server lacks,
// such as transaction_timeout before PostgreSQL 17.
func (s settings) queueSet(b *pgx.Batch, within scope) *pgx.QueuedQuery {
	const sql = `
		select s.name, pg_catalog.current_setting(s.name), pg_catalog.set_config(s.name, s.value, $3)
		  from unnest($1::pg_catalog.text[], $2::pg_catalog.text[]) s (name, value)
		 where pg_catalog.current_setting(s.name, true) is not null`

	names, values := s.columns()
	return b.Queue(sql, names, values, within == transactionScope)
}

func (s settings) scan(rows pgx.Rows) error {
	var name, value string
	_, err := pgx.ForEachRow(rows, []any{&name, &value, nil}, func() error {
		s[name] = value
		return nil
	})
	return err
}

// queueRestore gives the session the values that scan has read. It first resets each setting, so that it follows the server's
// configuration again. It then sets those that still differ, such as a pooler's own.
//
// The reset turns exit_on_error off, but that must stay on until the commit. The same statement therefore turns it on again. The
// count makes that happen last.
func (s settings) queueRestore(b *pgx.Batch) {
	const sql = `
		with defaults as materialized (
			select s.name, s.value, pg_catalog.set_config(s.name, null, false) as default_value
			  from unnest($1::pg_catalog.text[], $2::pg_catalog.text[]) s (name, value)
		), restored as materialized (
			select pg_catalog.set_config(d.name, d.value, false) from defaults d where d.value <> d.default_value
		)
		select count(*), pg_catalog.set_config('exit_on_error', 'on', true) from restored`

	names, values := s.columns()
	b.Queue(sql, names, values)
}

// columns sorts by name. client_encoding then precedes search_path, whose previous value the server must send in UTF-8.
func (s settings) columns() (names, values []string) {
	names = slices.Sorted(maps.Keys(s))
	for _, name := range names {
		values = append(values, s[name])
	}
	return names, values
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
