package main

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// runBeside measures this build and another one alternately. It skips other queues, because the other build is the baseline.
func (o options) runBeside(ctx context.Context) error {
	other, version, err := findBuild(o.beside)
	if err != nil {
		return fmt.Errorf("-beside: %w", err)
	}

	all, err := o.comparisons()
	if err != nil {
		return err
	}

	at, err := o.besideConditions(ctx)
	if err != nil {
		return err
	}

	fmt.Printf("%s\nthis: built with %s; other: %s, built with %s\n%s\n", at, runtime.Version(), o.beside, version, legend)
	err = takeTurns(ctx, o.rounds, all, func(ctx context.Context, ofOther bool, m measurement, c contender) (figures, error) {
		if ofOther {
			c.task.build = other
		}
		return o.alone(ctx, m, c)
	})

	// Report partial results after an error or Ctrl-C: they may have taken an hour.
	all = slices.DeleteFunc(all, func(c *comparison) bool { return len(c.rounds) == 0 })
	for _, c := range all {
		c.print(os.Stdout)
	}

	if o.json != "" && len(all) > 0 {
		err = errors.Join(err, writeComparisons(o.json, at, version, all))
	}
	return err
}

// findBuild checks, without running it, that path is a build of this command. It returns the absolute path and the Go version.
func findBuild(path string) (program, version string, err error) {
	program, err = filepath.Abs(path)
	if err != nil { // a bare name would be looked up in PATH
		return "", "", err
	}

	if _, err := exec.LookPath(program); err != nil {
		return "", "", err
	}

	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return "", "", fmt.Errorf("not a build of internal/test/bench: %w", err)
	}
	if !strings.HasSuffix(info.Path, "/internal/test/bench") {
		return "", "", fmt.Errorf("%s is a build of %s, not of internal/test/bench", path, info.Path)
	}
	return program, info.GoVersion, nil
}

// comparisons returns the selected measurements' contenders that both builds can run.
func (o options) comparisons() ([]*comparison, error) {
	selected, err := o.selected()
	if err != nil {
		return nil, err
	}

	var all []*comparison
	for _, m := range selected {
		found := len(all)
		for _, c := range m.contenders {
			// The HTTP task needs notifyq-api, a separate binary that is not available for the other build.
			if strings.HasPrefix(c.task.Do, "notifyq ") && c.task.Do != "notifyq http" && c.name != m.yardstick {
				all = append(all, &comparison{measurement: m, contender: c})
			}
		}

		if len(all) == found && o.only != "" {
			return nil, fmt.Errorf("-beside does not support %s", m.name)
		}
	}

	return all, nil
}

func (o options) besideConditions(ctx context.Context) (conditions, error) {
	b, err := o.start(ctx)
	if err != nil {
		return conditions{}, err
	}
	defer func() { _ = b.server.Stop() }()
	return b.conditions(ctx)
}

// alone runs a contender once on a new server, which has no checkpoint or vacuum pending from the other build.
func (o options) alone(ctx context.Context, m measurement, c contender) (figures, error) {
	b, err := o.start(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = b.server.Stop() }()
	return b.contend(ctx, m, c)
}

// runner runs a contender once, with this build or the other one.
type runner func(ctx context.Context, ofOther bool, m measurement, c contender) (figures, error)

// takeTurns runs every comparison in each round, so that a temporary slowdown affects both builds and does not skew all rounds of
// one measurement. The other build goes first, so that an unsupported task fails early.
func takeTurns(ctx context.Context, rounds int, all []*comparison, run runner) error {
	for round := range rounds {
		for _, c := range all {
			fmt.Fprintf(os.Stderr, "\r\033[Kround %d of %d, %s: %s …", round+1, rounds, c.name, c.contender.name)
			p, err := c.measure(ctx, round%2 == 0, run)
			fmt.Fprint(os.Stderr, "\r\033[K")
			if err != nil {
				return err
			}
			c.rounds = append(c.rounds, p)
		}
	}

	return nil
}

// measure runs the task once with each build.
func (c *comparison) measure(ctx context.Context, otherFirst bool, run runner) (p pair, err error) {
	for _, ofOther := range []bool{otherFirst, !otherFirst} {
		build := "this build"
		into := &p.This
		if ofOther {
			build = "the other build"
			into = &p.Other
		}

		f, err := run(ctx, ofOther, c.measurement, c.contender)
		if err != nil {
			return p, fmt.Errorf("%s, %s: %w", c.name, build, err)
		}

		if _, ok := f[c.figure]; !ok {
			return p, fmt.Errorf("%s, %s: no %q in the results %q", c.name, build, c.figure, slices.Sorted(maps.Keys(f)))
		}

		*into = f
	}

	return p, nil
}
