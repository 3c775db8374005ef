// Command notifyq inspects and manages a notification queue through its HTTP API. Run it with -help for usage.
package main

import (
	"os"

	"github.com/notifyq/notifyq/cmd/internal/cli"
)

func main() {
	os.Exit(cli.Main(cli.Program{
		Args:        os.Args[1:],
		Environ:     os.Environ(),
		Stdin:       os.Stdin,
		Stdout:      os.Stdout,
		Stderr:      os.Stderr,
		Width:       cli.Width(os.Stdout),
		Interactive: cli.Width(os.Stdin) > 0,
	}))
}
