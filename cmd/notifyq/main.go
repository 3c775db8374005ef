// Command notifyq asks the API what is wrong, why a notification did not come, and mends it. Run it with -help.
package main

import (
	"os"

	"github.com/notifyq/notifyq/cmd/internal/cli"
)

func main() {
	os.Exit(cli.Main(cli.Program{
		Args: os.Args[1:], Environ: os.Environ(), Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Width: cli.Width(os.Stdout), Person: cli.Width(os.Stdin) > 0,
	}))
}
