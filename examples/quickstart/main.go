// Command quickstart simulates a shop that sends email through notifyq, and prints the progress of each job.
//
//	go run ./examples/quickstart
//
// It starts a temporary PostgreSQL server, which it downloads if none is installed, and an in-process SMTP server that
// simulates transient and permanent failures. Ctrl-C shuts the worker down gracefully and removes the temporary data.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const usage = `Simulates a shop that sends email through notifyq. Takes about ten seconds.
If PostgreSQL is not installed, the first run downloads it.

  go run ./examples/quickstart

Environment variables (optional):
  DATABASE_URL   PostgreSQL 14 or later to use instead of a temporary server. The example
                 creates schemas named notifyq_quickstart_* and drops them on exit.
  SMTP_URL       Mail server to use instead of the built-in one: smtp://user:password@host:587
                 or smtps://host. The job outcomes then depend on its responses.

Exit codes: 0 if all jobs finished as expected, 1 on failure, 130 if interrupted.
`

func main() {
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage) }
	flag.Parse()

	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Getenv("DATABASE_URL"), os.Getenv("SMTP_URL"))
	interrupted := ctx.Err() != nil
	stop()

	switch {
	case interrupted && (err == nil || errors.Is(err, context.Canceled)):
		fmt.Println("\nInterrupted. The worker shut down and the temporary data was removed.")
		os.Exit(130)
	case err != nil:
		fmt.Fprintln(os.Stderr, "quickstart:", err)
		os.Exit(1)
	}
}

// run sets up the database, runs the scenario and prints the results.
func run(ctx context.Context, databaseURL, smtpURL string) (err error) {
	began := time.Now()
	db, err := openDatabase(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.close()) }()

	mails, err := openMail(ctx, smtpURL)
	if err != nil {
		return err
	}
	defer mails.close()

	show := newScreen()
	shop, err := openShop(db, show)
	if err != nil {
		return err
	}

	if err := shop.placeOrders(ctx); err != nil {
		return err
	}

	stopWorker, err := startWorker(db, mails, shop.client, show)
	if err != nil {
		return err
	}

	operateErr := shop.operate(ctx, mails)
	stopErr := stopWorker()
	if err := errors.Join(operateErr, stopErr); err != nil {
		return err
	}

	if err := showTable(ctx, db); err != nil {
		return err
	}

	if err := shop.check(ctx, mails); err != nil {
		return err
	}

	seconds := time.Since(began).Seconds()
	fmt.Printf("\nDone in %.1f s. The code is in examples/quickstart; examples/embed is a production service.\n", seconds)
	return nil
}
