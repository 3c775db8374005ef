package app

import (
	"fmt"
	"io"

	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// usage prints the -help text.
func (p Process) usage(w io.Writer) {
	what := "serves the HTTP API"
	if p.Role == settings.RoleWorker {
		what = "sends notifications and publishes events. Its HTTP server provides only /health, /livez, /readyz and /metrics"
	}

	name := p.name()
	_, _ = fmt.Fprintf(w, "%s %s.\n\n", name, what)
	_, _ = fmt.Fprintf(w, "To start, set these environment variables, run %s migrate up, and then run %[1]s.\n", name)
	settings.CommonHelp(w, p.Role)
	_, _ = fmt.Fprintf(w, "For all settings: %s help settings\n\nUsage:\n", name)
	line := func(call, meaning string) { _, _ = fmt.Fprintf(w, "  %-42s  %s\n", name+" "+call, meaning) }
	line("", "run until SIGTERM or SIGINT; a second signal skips graceful shutdown")

	if p.Dev != nil {
		line("-dev", "run PostgreSQL, the API, a worker and a webhook endpoint for local development")
	}

	line("migrate up", "wait for the database, create or upgrade the schema, and grant privileges")
	line("migrate status", "list applied and pending migrations")
	line("migrate sql", "print the migrations as SQL, without connecting to a database")
	line("migrate sql -from N", "print an upgrade from version N; add -online to build indexes concurrently")

	if p.Role == settings.RoleAPI {
		line("keys -help", "show how to create, list, rotate and revoke API keys")
	} else {
		line("send-test CHANNEL RECIPIENT", "send one message without a database and print the response; see send-test -help")
	}

	line("healthcheck [path]", "check the process at HOST and PORT, for use in containers (default path: /livez)")
	line("help settings", "list every setting with its default")
	line("-version", "print the version")
	line("-help", "print this help")

	_, _ = fmt.Fprint(w, `
Exit codes:
  0  success, including a graceful shutdown
  1  failure: the port is in use, the database rejected the connection, a migration or health check failed, or graceful
     shutdown timed out (other workers recover the unfinished jobs)
  2  invalid settings or arguments; each problem is printed on its own line with the setting's name
`)

	if p.Role == settings.RoleAPI {
		_, _ = fmt.Fprintln(w, "  3  API key not found")
	}

	if p.Dev != nil {
		_, _ = fmt.Fprint(w, `
If DATABASE_URL is set, -dev uses that database instead of a temporary one: it migrates DATABASE_SCHEMA, delivers due
jobs and keeps the data on exit. It refuses a schema that it did not create. It also uses PROVIDER and WEBHOOK_URL if
they are set.
`)
	}
}

// settingsHelp prints the text of help settings.
func settingsHelp(w io.Writer) {
	_, _ = fmt.Fprint(w, `If the database is unavailable or has not been migrated, the process keeps running, /readyz returns 503, and work resumes
automatically. If the server rejects the credentials or the database does not exist, a worker exits, while the API keeps
running and returns 503.

notifyq's own transactions override the role's defaults for commit durability, the isolation level, and timeouts that
could interrupt a commit or a claim. While default_transaction_read_only is on, nothing is written and /readyz reports it.

Settings are read from environment variables. An empty variable counts as unset. Each is listed below with its default
and the binary that reads it.
`)

	settings.Help(w)
}
