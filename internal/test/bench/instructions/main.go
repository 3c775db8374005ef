// Command instructions counts the instructions that PostgreSQL executes for each kind of write. Unlike a time, the count does not
// depend on the machine's load. It needs valgrind, and the PostgreSQL binaries that pg_config names.
//
//	cd internal/test/bench
//	go run ./instructions
//	go run ./instructions -only Publish -profiles DIR # keeps a profile of each call for callgrind_annotate
//
// Only the caller's backend is counted. Each call first runs often enough for the server to keep a generic plan.
//
// On PostgreSQL 15, a transaction that inserts one row of its own takes 69,000 instructions. It takes 746,000 with ScheduleTx,
// 501,000 with PublishTx, and 2,690,000 with Notify.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
)

var (
	only     = flag.String("only", "", "count only the calls whose names match this regular expression")
	profiles = flag.String("profiles", "", "write each call's profile to this directory")
)

// warmUps exceeds the five runs after which PostgreSQL considers a generic plan.
const warmUps = 7

func main() {
	flag.Parse()

	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	selected, err := regexp.Compile(*only)
	if err != nil {
		return err
	}

	srv, err := startServer(ctx)
	if err != nil {
		return err
	}
	defer srv.stop()

	a, err := openApp(ctx, srv.URL())
	if err != nil {
		return err
	}
	defer a.close()

	fmt.Println("Thousands of instructions for each call")
	for _, c := range a.calls() {
		if !selected.MatchString(c.name) {
			continue
		}
		if err := measure(ctx, srv, a, c); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	return nil
}

func measure(ctx context.Context, srv *server, a *app, c call) error {
	if err := a.reset(ctx, c); err != nil {
		return err
	}
	if err := c.repeat(ctx, warmUps); err != nil {
		return err
	}

	profile, err := srv.profile(ctx, a.counted, func() error { return c.repeat(ctx, c.runs) })
	if err != nil {
		return err
	}

	total, err := totalOf(profile)
	if err != nil {
		return err
	}
	fmt.Printf("%-24s %8d\n", c.name, total/c.runs/1000)

	if *profiles == "" {
		return nil
	}
	return os.WriteFile(filepath.Join(*profiles, c.name+".callgrind"), profile, 0o600)
}
