// Command container runs PostgreSQL in Docker for package dbtest. It prints the server's URL, and removes the container
// when its standard input closes. Its arguments are the server's.
//
// It is a separate module, so that notifyq's go.mod does not upgrade an application's testcontainers.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/postgres"
)

const image = "postgres:17-alpine"

func main() {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()

	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	if err := checkEngine(ctx); err != nil {
		return err
	}

	c, err := postgres.Run(ctx, image, postgres.BasicWaitStrategies(), testcontainers.WithCmdArgs(os.Args[1:]...))
	defer func() { err = errors.Join(err, testcontainers.TerminateContainer(c)) }() //nolint:contextcheck // ctx has ended
	if err != nil {
		return err
	}

	url, err := c.ConnectionString(ctx, "sslmode=disable")
	if err != nil {
		return err
	}

	fmt.Println(url)
	<-ctx.Done()
	return nil
}

// checkEngine quickly checks that a Docker engine responds. Without one, testcontainers can panic.
func checkEngine(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("no engine: %v", r)
		}
	}()

	provider, err := testcontainers.ProviderDefault.GetProvider()
	if err != nil {
		return err
	}
	defer func() { _ = provider.Close() }()

	return provider.Health(ctx)
}
