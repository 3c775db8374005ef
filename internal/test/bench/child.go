package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// task is what a process of its own is asked to do, so that one contender's heap, goroutines and connections are no part of
// another one's figures.
type task struct {
	Do  string // a name in children
	DSN string

	Jobs         int           `json:",omitempty"`
	PayloadBytes int           `json:",omitempty"` // 0: a short payload
	Tenant       string        `json:",omitempty"` // the owner of all jobs
	Tenants      int           `json:",omitempty"` // if set, jobs are spread evenly over this many tenants
	Limited      bool          `json:",omitempty"` // a limit per recipient; every recipient is another one
	Gated        bool          `json:",omitempty"` // jobs have a group and a category
	CategoryMax  int           `json:",omitempty"` // the category's hourly limit per recipient; 0: none
	Suppressions int           `json:",omitempty"` // entries on the suppression list
	Held         bool          `json:",omitempty"` // another transaction's snapshot is open meanwhile
	Secure       bool          `json:",omitempty"` // SMTP uses STARTTLS and AUTH
	Workers      int           `json:",omitempty"` // processes that share the work
	Clients      int           `json:",omitempty"` // goroutines or connections
	PerSecond    float64       `json:",omitempty"` // jobs scheduled a second
	Lasting      time.Duration `json:",omitempty"`
	Finished     int           `json:",omitempty"` // jobs that finished before
	Tomorrow     int           `json:",omitempty"` // jobs that are due tomorrow
	Folder       string        `json:",omitempty"` // where graphile-worker is installed
	Binary       string        `json:",omitempty"` // notifyq-api

	// What a worker is set to. 0 is the setting for throughput.
	Concurrency int `json:",omitempty"`
	BatchSize   int `json:",omitempty"`
	// Untuned leaves the BatchSize to the worker, and a delivery takes Delivering.
	Untuned    bool          `json:",omitempty"`
	Delivering time.Duration `json:",omitempty"`

	build string // the program that does it; empty: this one
}

// figures is what came out, by name with the unit.
type figures map[string]float64

// childArg, as the only argument, makes this program a child: it reads a task from its standard input, and writes figures
// to its standard output.
const childArg = "child"

// children are the tasks.
func children() map[string]func(context.Context, task) (figures, error) {
	return map[string]func(context.Context, task) (figures, error){
		"notifyq drain":     drainNotifyq,
		"notifyq worker":    workNotifyq,
		"notifyq past":      makePast,
		"notifyq schedule":  scheduleNotifyq,
		"notifyq latency":   latencyNotifyq,
		"notifyq sustained": sustainedNotifyq,
		"notifyq idle":      idleNotifyq,
		"notifyq smtp":      smtpNotifyq,
		"plain smtp":        smtpPlain,
		"notifyq http":      loadHTTP,
		"notifyq costs":     costsNotifyq,
		"river drain":       drainRiver,
		"river schedule":    scheduleRiver,
		"river latency":     latencyRiver,
		"graphile drain":    drainGraphile,
		"floor drain":       drainFloor,
	}
}

// child is a process that does a task.
type child struct {
	task   task
	cmd    *exec.Cmd
	output bytes.Buffer
	said   bytes.Buffer // on its standard error
}

func startChild(ctx context.Context, t task) (*child, error) {
	program := t.build
	if program == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		program = self
	}
	input, err := json.Marshal(t)
	if err != nil {
		return nil, err
	}
	c := &child{task: t, cmd: exec.CommandContext(ctx, program, childArg)}
	c.cmd.Stdin, c.cmd.Stdout, c.cmd.Stderr = bytes.NewReader(input), &c.output, &c.said
	c.cmd.Cancel = func() error { return c.cmd.Process.Signal(syscall.SIGTERM) }
	c.cmd.WaitDelay = 15 * time.Second
	return c, c.cmd.Start()
}

// wait returns what came out. What the child said is part of the error, if there is one.
func (c *child) wait(ctx context.Context) (figures, error) {
	if err := c.cmd.Wait(); err != nil {
		return nil, errors.Join(ctx.Err(), fmt.Errorf("%s: %w\n%s", c.task.Do, err, tail(c.said.Bytes())))
	}
	_, _ = os.Stderr.Write(c.said.Bytes())
	f, err := readFigures(c.output.Bytes())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.task.Do, err)
	}
	return f, nil
}

func readFigures(output []byte) (figures, error) {
	var f figures
	if err := json.Unmarshal(output, &f); err != nil {
		return nil, fmt.Errorf("no figures: %w; output: %q", err, tail(output))
	}
	return f, nil
}

// tail is the end of what a program printed, for errors.
func tail(text []byte) []byte {
	const limit = 2 << 10
	return bytes.TrimSpace(text[max(0, len(text)-limit):])
}

func runChild(ctx context.Context, t task) (figures, error) {
	c, err := startChild(ctx, t)
	if err != nil {
		return nil, err
	}
	return c.wait(ctx)
}

// beChild is the other end.
func beChild(ctx context.Context) error {
	var t task
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields() // an older build must not silently run a different workload
	if err := decoder.Decode(&t); err != nil {
		return err
	}
	do, ok := children()[t.Do]
	if !ok {
		return fmt.Errorf("no task %q", t.Do)
	}
	f, err := do(ctx, t)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(f)
}
