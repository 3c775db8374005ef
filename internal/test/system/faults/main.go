//go:build linux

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

func main() {
	runChild()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(ctx, os.Args[1:])
	stop()

	switch {
	case errors.Is(err, flag.ErrHelp):
	case errors.Is(err, context.Canceled):
		fmt.Fprintln(os.Stderr, "faults: interrupted; all processes have stopped")
		os.Exit(130)
	case err != nil:
		fmt.Fprintln(os.Stderr, "faults:", err)
		os.Exit(1)
	}
}

func command(ctx context.Context, args []string) error {
	cfg := config{Out: os.Stdout, Timed: true}
	flags := flag.NewFlagSet("faults", flag.ContinueOnError)
	flags.Uint64Var(&cfg.Seed, "seed", uint64(time.Now().UnixNano()), "seed for the fault plan and the workload")
	flags.IntVar(&cfg.Faults, "faults", 200, "number of faults to inject")
	flags.IntVar(&cfg.Failovers, "failovers", 0, "number of additional faults that involve a synchronous standby.\n"+
		"Each takes 10 to 20 s. With 0, no standby is started")
	flags.IntVar(&cfg.Jobs, "jobs", 1_000_000, "number of jobs to schedule")
	flags.DurationVar(&cfg.For, "for", 30*time.Minute, "period over which jobs and faults are spread")
	flags.DurationVar(&cfg.Settle, "settle", 10*time.Minute, "time allowed for the queue to drain afterwards")
	flags.IntVar(&cfg.Workers, "workers", 3, "number of notifyq-worker processes")
	flags.DurationVar(&cfg.Every, "progress", 10*time.Second, "interval between progress lines")
	flags.BoolVar(&cfg.Features, "features", false, "add groups, digests, fallbacks, users, templates, and tenants with limits, suppressions, reports and webhooks")
	plan := flags.Bool("plan", false, "print the fault plan and exit")
	var days []day

	flags.Func("day", daysHelp(), func(text string) (err error) {
		days, err = parseDays(text)
		return err
	})

	flags.DurationVar(&cfg.Ages, "age", 0, "with -day, backdate pending jobs as if the incident had lasted this much longer")
	poisoned := flags.Int("poisoned", 0, poisonHelp)
	outbox := flags.Bool("outbox", false, outboxHelp)
	flags.StringVar(&cfg.Transport, "forward", "", forwardHelp)

	if err := flags.Parse(args); err != nil {
		return err
	}

	if *outbox {
		return commandOutbox(ctx, cfg, flags, flags.Lookup("outbox"))
	}
	if cfg.Transport != "" {
		return commandOutbox(ctx, cfg, flags, flags.Lookup("forward"))
	}

	if len(days) > 0 || *poisoned != 0 {
		if cfg.Features {
			return errors.New("-features cannot be combined with -day or -poisoned")
		}
		return commandCalm(ctx, cfg, flags, days, *poisoned, *plan)
	}

	if flags.NArg() > 0 || cfg.Ages != 0 || cfg.Jobs < 1 || cfg.Faults < 0 || cfg.Failovers < 0 || cfg.For <= 0 || cfg.Workers < 1 || cfg.Every <= 0 {
		return errors.New("invalid arguments; see -help")
	}

	if *plan {
		for _, f := range cfg.plan() {
			fmt.Fprintln(cfg.Out, f)
		}
		return nil
	}

	began := time.Now()
	r, err := run(ctx, cfg)
	if err != nil {
		return fmt.Errorf("seed %d: %w", cfg.Seed, err)
	}

	fmt.Fprint(cfg.Out, r)
	if len(r.Violations) > 0 {
		return fmt.Errorf("%w; to repeat this plan, use %s", errViolated, cfg.arguments())
	}

	fmt.Fprintf(cfg.Out, "passed in %v: %s\n", time.Since(began).Round(time.Second), cfg.arguments())
	return nil
}

// arguments returns the flags that reproduce the plan and the workload.
func (c config) arguments() string {
	text := fmt.Sprintf("-seed %d -faults %d -jobs %d -for %v -workers %d", c.Seed, c.Faults, c.Jobs, c.For, c.Workers)
	if c.Failovers > 0 {
		text += fmt.Sprintf(" -failovers %d", c.Failovers)
	}
	if c.Features {
		text += " -features"
	}
	return text
}
