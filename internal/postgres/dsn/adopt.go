package dsn

import (
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// adopter maps client-side parameters to pgx settings.
type adopter struct {
	*pgx.ConnConfig
	dialer *net.Dialer // nil to use pgx's default
}

// applyClientParameters applies client-side parameters and removes them from the server's runtime parameters.
func applyClientParameters(cfg *pgx.ConnConfig) error {
	a := &adopter{ConnConfig: cfg}
	for _, param := range clientParameters {
		value, given := cfg.RuntimeParams[param.name]
		delete(cfg.RuntimeParams, param.name)

		if !given || value == "" { // empty selects the default, as in psql
			continue
		}
		if err := param.apply(a, value); err != nil {
			return parameterError(param.name, err.Error())
		}
	}

	if a.dialer != nil {
		cfg.DialFunc = a.dialer.DialContext
	}

	for _, name := range slices.Sorted(maps.Keys(cfg.RuntimeParams)) {
		if err := checkName(name); err != nil {
			return err
		}
	}
	return nil
}

// clientParameters lists the parameters that libpq 14 to 18 supports and pgx does not. The first invalid one is
// reported.
var clientParameters = []struct {
	name  string
	apply func(a *adopter, value string) error
}{
	// Security parameters are enforced or rejected.
	{"ssl_min_protocol_version", (*adopter).setMinTLS},
	{"ssl_max_protocol_version", (*adopter).setMaxTLS},
	{"gssencmode", allowOnly("must be disable or prefer: GSSAPI encryption is not supported", "disable", "prefer")},
	{"requirepeer", refuse("is not supported: the server's operating system user is not checked")},
	{"requiressl", allowOnly("is deprecated: use sslmode=require", "0")},
	{"sslcrl", refuse("is not supported: certificate revocation lists are not checked")},
	{"sslcrldir", refuse("is not supported: certificate revocation lists are not checked")},
	{"sslkeylogfile", refuse("is not supported: TLS keys are never logged")},
	{"scram_client_key", refuse("is not supported: use a password")},
	{"scram_server_key", refuse("is not supported: use a password")},
	{"oauth_issuer", refuse("is not supported: OAuth authentication is unavailable")},
	{"oauth_client_id", refuse("is not supported: OAuth authentication is unavailable")},
	{"oauth_client_secret", refuse("is not supported: OAuth authentication is unavailable")},
	{"oauth_scope", refuse("is not supported: OAuth authentication is unavailable")},
	// Other parameters that affect the connection.
	{"hostaddr", (*adopter).setHostAddress},
	{"load_balance_hosts", allowOnly("must be disable: hosts are always tried in order", "disable")},
	{"replication", allowOnly("must be false", "false", "off", "no", "0")},
	{"keepalives", (*adopter).setKeepalives},
	{"keepalives_idle", (*adopter).setKeepaliveIdle},
	{"keepalives_interval", (*adopter).setKeepaliveInterval},
	{"keepalives_count", (*adopter).setKeepaliveCount},
	{"tcp_user_timeout", (*adopter).setTCPUserTimeout},
	{"fallback_application_name", (*adopter).setFallbackName},
	{"client_encoding", (*adopter).setEncoding},
	// These have no effect, because neither compression nor GSSAPI is used.
	{"sslcompression", ignore},
	{"gsslib", ignore},
	{"gssdelegation", ignore},
}

func ignore(*adopter, string) error { return nil }

func refuse(rule string) func(*adopter, string) error {
	return func(*adopter, string) error { return errors.New(rule) }
}

// allowOnly accepts just the values that match the existing behaviour.
func allowOnly(rule string, values ...string) func(*adopter, string) error {
	return func(_ *adopter, value string) error {
		if !slices.Contains(values, value) {
			return errors.New(rule)
		}
		return nil
	}
}

func (a *adopter) setFallbackName(value string) error {
	if a.RuntimeParams["application_name"] == "" {
		a.RuntimeParams["application_name"] = value
	}
	return nil
}

// setEncoding accepts every alias of UTF-8, and auto (the terminal's encoding). The schema check reports other encodings.
func (a *adopter) setEncoding(value string) error {
	switch strings.ToLower(strings.ReplaceAll(value, "-", "")) {
	case "utf8", "unicode", "auto":
		a.RuntimeParams["client_encoding"] = "UTF8"
		return nil
	}
	return errors.New("must be UTF8")
}

var tlsVersions = map[string]uint16{
	"tlsv1":   tls.VersionTLS10,
	"tlsv1.1": tls.VersionTLS11,
	"tlsv1.2": tls.VersionTLS12,
	"tlsv1.3": tls.VersionTLS13,
}

// setMinTLS sets the minimum TLS version, but never below Go's default.
func (a *adopter) setMinTLS(value string) error {
	version, known := tlsVersions[strings.ToLower(value)]
	if !known {
		return errors.New("must be TLSv1.2 or TLSv1.3")
	}
	a.eachTLS(func(t *tls.Config) { t.MinVersion = max(version, tls.VersionTLS12) })
	return nil
}

func (a *adopter) setMaxTLS(value string) error {
	version := tlsVersions[strings.ToLower(value)]
	if version < tls.VersionTLS12 {
		return errors.New("must be TLSv1.2 or TLSv1.3")
	}

	fits := true
	a.eachTLS(func(t *tls.Config) {
		t.MaxVersion = version
		fits = fits && t.MinVersion <= version
	})

	if !fits {
		return errors.New("must be at least ssl_min_protocol_version")
	}
	return nil
}

// eachTLS modifies the TLS configurations in place, because pgx tracks certificate files by these pointers.
func (a *adopter) eachTLS(change func(*tls.Config)) {
	if a.TLSConfig != nil {
		change(a.TLSConfig)
	}

	for _, f := range a.Fallbacks {
		if f.TLSConfig != nil && f.TLSConfig != a.TLSConfig {
			change(f.TLSConfig)
		}
	}
}
