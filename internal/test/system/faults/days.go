//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/test/binaries"
)

// Defaults for a run with -day. The incident lasts 50 s, long enough for the backoff to reach its maximum.
const (
	dayJobs = 10_000
	dayFor  = 80 * time.Second
)

// daysHelp returns the help text for -day.
func daysHelp() string {
	var text strings.Builder
	fmt.Fprintf(&text, "simulate only provider incidents, one per run: all, or comma-separated `names`.\n"+
		"The defaults become -jobs %d -for %v. During each incident, the provider:", dayJobs, dayFor)

	for _, d := range days() {
		fmt.Fprintf(&text, "\n%-9s %s", d.day, d.what)
	}

	return text.String()
}

// commandCalm runs the command with provider faults only.
func commandCalm(ctx context.Context, c config, flags *flag.FlagSet, days []day, poisoned int, onlyPlan bool) error {
	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	jobs := dayJobs
	over := dayFor
	if poisoned != 0 {
		jobs = poisonJobs
		over = poisonFor
	}
	if !given["jobs"] {
		c.Jobs = jobs
	}
	if !given["for"] {
		c.For = over
	}

	c.Calm = true
	c.Faults = 0
	switch {
	case given["faults"], given["failovers"]:
		return errors.New("-day and -poisoned cannot be combined with -faults or -failovers")
	case len(days) > 0 && poisoned != 0:
		return errors.New("-day and -poisoned cannot be combined")
	case poisoned < 0 || poisoned > c.Jobs:
		return errors.New("-poisoned must be between 1 and -jobs")
	case onlyPlan:
		for _, c.Day = range days {
			for _, f := range c.plan() {
				fmt.Fprintln(c.Out, f)
			}
		}
		return nil
	}

	return c.withBinaries(ctx, func() error {
		if poisoned > 0 {
			return runPoisoned(ctx, c, poisoned)
		}
		return runDays(ctx, c, days)
	})
}

// withBinaries builds the binaries once for all the runs in do.
func (c *config) withBinaries(ctx context.Context, do func() error) (err error) {
	c.Binaries, err = os.MkdirTemp("", "notifyq-faults-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(c.Binaries) }()

	if err := binaries.Build(ctx, c.Binaries); err != nil {
		return errors.Join(ctx.Err(), err)
	}

	return do()
}

// runDays performs one run per incident and prints a combined summary.
func runDays(ctx context.Context, c config, days []day) error {
	var told []string
	broken := false
	for i, d := range days {
		c.Day = d
		c.Takes = usualAnswer
		c.Faults = len(c.plan())
		fmt.Fprintf(c.Out, "incident %d of %d, %s: %s\n", i+1, len(days), d, d.meaning())

		r, err := run(ctx, c)
		if err != nil {
			return fmt.Errorf("seed %d, incident %s: %w", c.Seed, d, err)
		}

		broken = broken || len(r.Violations) > 0
		if len(r.Violations) > 0 || r.Diary == nil {
			fmt.Fprint(c.Out, r)
		}
		if r.Diary != nil {
			told = append(told, r.Diary.String())
		}
	}

	fmt.Fprintln(c.Out, strings.Join(told, "\n"))
	if broken {
		return errViolated
	}

	fmt.Fprintln(c.Out, "passed: no messages lost and no guarantees violated")
	return nil
}
