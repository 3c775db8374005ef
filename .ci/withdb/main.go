// Command withdb runs a program with DATABASE_URL set to a temporary PostgreSQL server.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: withdb PROGRAM [ARG...]")
	}

	ctx := context.Background()
	server, err := devdb.Start(ctx, devdb.Config{Fast: true})
	if err != nil {
		log.Fatal(err)
	}

	cmd := exec.CommandContext(ctx, os.Args[1], os.Args[2:]...)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+server.URL())
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	if err := errors.Join(cmd.Run(), server.Stop()); err != nil {
		log.Fatal(err)
	}
}
