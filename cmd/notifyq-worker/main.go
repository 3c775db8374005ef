// Command notifyq-worker delivers notifications, publishes their events and runs maintenance tasks. Run it with -help
// for usage, or with help settings to list its settings.
package main

import (
	"log/slog"
	"net/http"
	"os"

	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/broker"
	"github.com/notifyq/notifyq/cmd/internal/settings"
)

func main() {
	os.Exit(app.Main(app.Process{
		Role:    settings.RoleWorker,
		Args:    os.Args[1:],
		Environ: os.Environ(),
		Stdout:  os.Stdout,
		Stderr:  os.Stderr,
		OpenBroker: func(url string, transport http.RoundTripper, log *slog.Logger) (app.Broker, error) {
			return broker.Open(url, transport, log)
		},
	}))
}
