// Command notifyq-api serves the HTTP API. With -dev, it runs a complete system for local development. Run it with
// -help for usage, or with help settings to list its settings.
package main

import (
	"os"

	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/dev"
	"github.com/notifyq/notifyq/cmd/internal/settings"
)

func main() {
	os.Exit(app.Main(app.Process{
		Role:    settings.RoleAPI,
		Args:    os.Args[1:],
		Environ: os.Environ(),
		Stdout:  os.Stdout,
		Stderr:  os.Stderr,
		Dev:     dev.Run,
	}))
}
