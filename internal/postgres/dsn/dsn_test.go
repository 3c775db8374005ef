package dsn_test

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/postgres/dsn"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Parameters that psql accepts but the server does not know must not prevent a query.
func TestPsqlParametersConnect(t *testing.T) {
	t.Parallel()
	url := dbtest.NewDatabase(t)
	for _, parameter := range []string{
		"gssencmode=prefer", "gssencmode=disable", "krbsrvname=postgres", "gsslib=gssapi", "gssdelegation=0", "sslcompression=0",
		"keepalives=0", "keepalives=1", "keepalives_idle=30", "keepalives_idle=0", "keepalives_interval=10", "keepalives_count=3",
		"tcp_user_timeout=30000", "fallback_application_name=shop", "client_encoding=UNICODE", "client_encoding=utf-8",
		"client_encoding=utf8", "client_encoding=auto", "replication=false", "load_balance_hosts=disable", "target_session_attrs=read-write",
		"channel_binding=prefer", "sslsni=1", "sslcertmode=allow", "sslnegotiation=postgres", "sslcrl=", "requirepeer=", "requiressl=0",
		"ssl_min_protocol_version=TLSv1.2", "ssl_max_protocol_version=TLSv1.3", "min_protocol_version=3.0", "passfile=/none",
		"options=-c%20statement_timeout%3D5s", "statement_timeout=5000", "search_path=public", "application_name=shop", "TimeZone=UTC",
		"lock_timeout=5s", "shop.tenant=1", "role=postgres", "default_query_exec_mode=cache_describe", "pool_max_conns=3", "connect_timeout=10",
	} {
		if parameter == "role=postgres" {
			parameter = "role=" + roleOf(t, url)
		}
		cfg, err := dsn.Parse(url + separator(url) + parameter)
		require.NoError(t, err, parameter)
		require.Equal(t, "UTF8", ask(t, cfg, "select current_setting('client_encoding')"), parameter)
	}
}

func separator(url string) string {
	if strings.Contains(url, "?") {
		return "&"
	}
	return "?"
}

func roleOf(t *testing.T, url string) string {
	t.Helper()
	cfg, err := dsn.Parse(url)
	require.NoError(t, err)
	return cfg.ConnConfig.User
}

func ask(t *testing.T, cfg *pgxpool.Config, sql string) (result string) {
	t.Helper()
	conn, err := pgx.ConnectConfig(t.Context(), cfg.ConnConfig)
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(t.Context())) }()
	require.NoError(t, conn.QueryRow(t.Context(), sql).Scan(&result))
	return result
}

// Each is a common copy-and-paste mistake with only one possible meaning.
func TestPastedStringIsTrimmed(t *testing.T) {
	t.Parallel()
	const url = "postgres://u:canary@h:5433/shop?application_name=a"
	for _, text := range []string{
		url, url + "\n", url + "\r\n", " " + url + " \t", "\ufeff" + url, `"` + url + `"`, "'" + url + "'", `"` + url + "\"\n",
		"DATABASE_URL=" + url, `DATABASE_URL="` + url + `"`, "export DATABASE_URL='" + url + "'", "psql '" + url + "'", "psql " + url + "\n",
		"POSTGRES" + url[len("postgres"):], "PostgreSQL" + url[len("postgres"):], "\u00a0" + url + "\u200b",
		"host=h port=5433 user=u password=canary dbname=shop application_name=a\n",
		"DATABASE_URL=host=h port=5433 user=u password=canary dbname=shop application_name=a",
		"\ufeff" + ` "host=h port=5433 user=u password='canary' dbname=shop application_name='a'" `,
	} {
		cfg, err := dsn.Parse(text)
		require.NoError(t, err, "%q", text)
		c := cfg.ConnConfig
		require.Equal(t, [...]any{"h", uint16(5433), "u", "canary", "shop", "a"},
			[...]any{c.Host, c.Port, c.User, c.Password, c.Database, c.RuntimeParams["application_name"]}, "%q", text)
		require.Len(t, c.RuntimeParams, 1, "%q", text)
	}
	cfg, err := dsn.Parse(`host=h password=canary\ `) // the space is part of the value
	require.NoError(t, err)
	require.Equal(t, "canary ", cfg.ConnConfig.Password)
}

func TestUnsupportedParameterIsRejectedByName(t *testing.T) {
	t.Parallel()
	for query, words := range map[string]string{
		"gssencmode=require":               "parameter gssencmode must be disable or prefer",
		"requirepeer=canary":               "parameter requirepeer is not supported",
		"requiressl=1":                     "use sslmode=require",
		"sslcrl=/canary":                   "parameter sslcrl is not supported",
		"sslcrldir=/canary":                "parameter sslcrldir is not supported",
		"sslkeylogfile=/canary":            "parameter sslkeylogfile is not supported",
		"scram_client_key=canary":          "parameter scram_client_key",
		"oauth_issuer=canary":              "parameter oauth_issuer",
		"require_auth=canary":              "parameter require_auth",
		"channel_binding=canary":           "parameter channel_binding must be",
		"ssl_min_protocol_version=canary":  "parameter ssl_min_protocol_version must be",
		"ssl_max_protocol_version=TLSv1.1": "parameter ssl_max_protocol_version must be",
		"ssl_max_protocol_version=TLSv1.2&ssl_min_protocol_version=TLSv1.3": "parameter ssl_max_protocol_version must be at least",
		"load_balance_hosts=random":                                         "parameter load_balance_hosts must be disable",
		"replication=database":                                              "parameter replication must be false",
		"hostaddr=canary":                                                   "parameter hostaddr must be one IP address",
		"keepalives_idle=canary":                                            "parameter keepalives_idle must be a whole number",
		"keepalives_count=-1":                                               "parameter keepalives_count must be a whole number",
		"tcp_user_timeout=30s":                                              "parameter tcp_user_timeout must be a whole number",
		"client_encoding=LATIN1":                                            "parameter client_encoding must be UTF8",
		"sslmode=canary":                                                    "parameter sslmode must be disable, allow",
		"sslmode=verify-full&sslrootcert=/canary":                           "parameter sslrootcert must be",
		"sslmode=require&sslcert=/canary&sslkey=/canary":                    "parameter sslkey must name a readable PEM key",
		"connect_timeout=5s":                                                "parameter connect_timeout must be a whole number",
		"target_session_attrs=canary":                                       "parameter target_session_attrs must be",
		"service=canary":                                                    "parameter service must be",
		"pool_max_conns=canary":                                             "parameter pool_max_conns must be",
		"pool_max_conn_lifetime_jitter=canary":                              "parameter pool_max_conn_lifetime_jitter must be",
		"default_query_exec_mode=canary":                                    "parameter default_query_exec_mode must be",
		"conect_timeout=5":                                                  "parameter conect_timeout is not a PostgreSQL parameter",
		"connectTimeout=5":                                                  "parameter connectTimeout is not a PostgreSQL parameter",
		"statement_timout=5":                                                "parameter statement_timout is not a PostgreSQL parameter",
		"ssl_mode=require":                                                  "parameter ssl_mode is not a PostgreSQL parameter",
		"sslMode=require":                                                   "parameter sslMode is not a PostgreSQL parameter",
		"pool_max_con=5":                                                    "parameter pool_max_con is not a PostgreSQL parameter",
		"ssl=1":                                                             "parameter ssl is not a PostgreSQL parameter",
		"schema=canary":                                                     "parameter schema is not a PostgreSQL parameter",
		"pgbouncer=true":                                                    "parameter pgbouncer is not a PostgreSQL parameter",
	} {
		_, err := dsn.Parse("postgres://u:canary@h/canary?" + query)
		require.ErrorContains(t, err, words, query)
		require.NotContains(t, err.Error(), "canary")
	}
}

func TestInvalidConnectionStringIsExplained(t *testing.T) {
	t.Parallel()
	for text, words := range map[string]string{
		"": "must not be blank", " \n": "must not be blank", `""`: "must not be blank", "\ufeff": "must not be blank",
		"canary": "must be a PostgreSQL URL", "canary.example:5432/x": "must be a PostgreSQL URL",
		"postgres://u:can ary@h/x":           "must be a PostgreSQL URL",
		"postgres://u:canary%zz@h/x":         "percent-encoded",
		"postgres://u:canary/canary@h/x":     "percent-encoded",
		`"postgres://u:canary@h/x`:           "quotation mark",
		"postgresql+asyncpg://u:canary@h/x":  "without a +driver suffix",
		"postgres+psycopg2://u:canary@h/x":   "without a +driver suffix",
		"jdbc:postgresql://h/x?user=canary":  "not with jdbc:",
		"mysql://u:canary@h/x":               "must begin with postgres://",
		"hots=canary user=u":                 "parameter hots is not a PostgreSQL parameter",
		"Server=canary;Port=5432;User Id=u;": "parameter Server is not a PostgreSQL parameter",
		"host=h username=canary":             "parameter username is not",
	} {
		_, err := dsn.Parse(text)
		require.ErrorContains(t, err, words, "%q", text)
		require.NotContains(t, err.Error(), "canary")
	}
}

func TestClientParametersAreApplied(t *testing.T) {
	t.Parallel()
	cfg, err := dsn.Parse("postgres://h/x?sslmode=prefer&ssl_min_protocol_version=TLSv1.3&fallback_application_name=b")
	require.NoError(t, err)
	require.EqualValues(t, tls.VersionTLS13, cfg.ConnConfig.TLSConfig.MinVersion)
	require.Equal(t, "b", cfg.ConnConfig.RuntimeParams["application_name"])
	cfg, err = dsn.Parse("postgres://h/x?sslmode=allow&ssl_max_protocol_version=tlsv1.2&fallback_application_name=b&application_name=a")
	require.NoError(t, err)
	require.EqualValues(t, tls.VersionTLS12, cfg.ConnConfig.Fallbacks[0].TLSConfig.MaxVersion)
	require.Equal(t, "a", cfg.ConnConfig.RuntimeParams["application_name"])
	cfg, err = dsn.Parse("postgres://db.example/x?hostaddr=192.0.2.7&sslmode=verify-full")
	require.NoError(t, err)
	require.Equal(t, "db.example", cfg.ConnConfig.TLSConfig.ServerName)
	found, err := cfg.ConnConfig.LookupFunc(t.Context(), "db.example")
	require.NoError(t, err)
	require.Equal(t, []string{"192.0.2.7"}, found)
}
