// Package dsn parses connection strings as psql does. pgx passes unknown parameters to the server, whose rejection
// looks like an outage. This package instead applies each parameter, ignores it, or rejects it by name.
package dsn

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Parse parses a URL or key=value pairs. Its errors quote only parameter names, because a malformed string can have a
// password anywhere.
func Parse(text string) (*pgxpool.Config, error) {
	text, err := unwrap(text)
	if err != nil {
		return nil, err
	}

	cfg, err := pgxpool.ParseConfig(text)
	if err != nil {
		return nil, explainParseError(err)
	}

	if err := applyClientParameters(cfg.ConnConfig); err != nil {
		return nil, err
	}
	return cfg, nil
}

const syntaxRule = "must be a PostgreSQL URL (postgres://user:password@host:5432/name, with special characters in the " +
	"password percent-encoded) or key=value pairs"

// explainParseError names the parameter whose value pgx refuses.
func explainParseError(err error) error {
	var refused *pgconn.ParseConfigError
	if !errors.As(err, &refused) {
		return errors.New(syntaxRule)
	}

	bare := *refused
	bare.ConnString = "" // leaves only pgx's text and the value
	message := bare.Error()
	if strings.Contains(message, "failed to parse as") {
		return errors.New(syntaxRule)
	}

	for _, p := range pgxParameters {
		if strings.Contains(message, p.fragment) {
			return parameterError(p.name, p.rule)
		}
	}

	return errors.New(syntaxRule + "; any files it refers to must be readable")
}

func parameterError(name, rule string) error { return errors.New("parameter " + name + " " + rule) }

// pgxParameters maps fragments of pgx's error messages to parameters and their rules.
var pgxParameters = []struct{ fragment, name, rule string }{
	{"sslmode is invalid", "sslmode", "must be disable, allow, prefer, require, verify-ca or verify-full"},
	{"CA file", "sslrootcert", "must be system or a readable file"},
	{"CA to cert pool", "sslrootcert", "must name a PEM certificate file"},
	{`"sslcert" and "sslkey"`, "sslcert", "must be set together with sslkey"},
	{"sslpassword", "sslpassword", "is required because sslkey is encrypted"},
	{"decrypt key", "sslpassword", "does not decrypt sslkey"},
	{"sslkey", "sslkey", "must name a readable PEM key file"},
	{"cert:", "sslcert", "must name a readable PEM certificate that matches sslkey"},
	{"sslcertmode", "sslcertmode", "must be disable, allow or require"},
	{"invalid port", "port", "must be a number from 1 to 65535; check that special characters in the password are percent-encoded"},
	{"connect_timeout", "connect_timeout", "must be a whole number of seconds"},
	{"target_session_attrs", "target_session_attrs", "must be any, read-write, read-only, primary, standby or prefer-standby"},
	{"channel_binding", "channel_binding", "must be disable, prefer or require"},
	{"require_auth", "require_auth", "must be a comma-separated list of authentication methods"},
	{"min_protocol_version", "min_protocol_version", "must be 3.0, 3.2 or latest, and at most max_protocol_version"},
	{"max_protocol_version", "max_protocol_version", "must be 3.0, 3.2 or latest"},
	{"failed to read service", "service", "must be defined in a readable service file"},
	{"default_query_exec_mode", "default_query_exec_mode", "must be cache_statement, cache_describe, describe_exec, exec or simple_protocol"},
	{"statement_cache_capacity", "statement_cache_capacity", "must be a whole number"},
	{"description_cache_capacity", "description_cache_capacity", "must be a whole number"},
	{"pool_max_conns", "pool_max_conns", "must be a whole number of at least 1"},
	{"pool_min_conns", "pool_min_conns", "must be a whole number"},
	{"pool_min_idle_conns", "pool_min_idle_conns", "must be a whole number"},
	{"pool_max_conn_lifetime_jitter", "pool_max_conn_lifetime_jitter", "must be a duration such as 5m"},
	{"pool_max_conn_lifetime", "pool_max_conn_lifetime", "must be a duration such as 1h"},
	{"pool_max_conn_idle_time", "pool_max_conn_idle_time", "must be a duration such as 30m"},
	{"pool_health_check_period", "pool_health_check_period", "must be a duration such as 1m"},
	{"pool_ping_timeout", "pool_ping_timeout", "must be a duration such as 5s"},
}
